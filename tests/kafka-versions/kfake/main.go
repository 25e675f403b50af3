// Serves franz-go's kfake on the loopback ports in its arguments, until its standard input ends.
// The line "create TOPIC PARTITIONS BYTES" creates a topic. After any other line, all partition leaders move once a second.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	var ports []int
	for _, argument := range os.Args[1:] {
		port, err := strconv.Atoi(argument)
		if err != nil {
			log.Fatal(err)
		}
		ports = append(ports, port)
	}
	cluster := kfake.MustCluster(kfake.Ports(ports...))
	moveLeaders := sync.OnceFunc(func() {
		for range time.Tick(time.Second) {
			cluster.ShufflePartitionLeaders()
		}
	})
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var topic, bytes string
		var partitions int32
		if _, err := fmt.Sscanf(input.Text(), "create %s %d %s", &topic, &partitions, &bytes); err != nil {
			go moveLeaders()
		} else if err := cluster.CreateTopic(topic, partitions, map[string]string{"max.message.bytes": bytes}); err != nil {
			log.Fatal(err)
		}
	}
}
