apiVersion: v2
name: hotspare
description: Hot-standby replication for stateful stream processing on Kafka
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.30.0-0"
