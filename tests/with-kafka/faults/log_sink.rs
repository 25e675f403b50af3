//! Nodes whose standard error nobody reads.

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::workload::{MESSY, Workload};

use super::{WITHIN, wait_other_active};

/// Runs its further arguments with a full pipe as standard error. The reading end stays open only if the first is `blocked`.
const WITH_FULL_PIPE: &str = "
import fcntl, os, sys
reading, writing = os.pipe()
os.write(writing, bytes(fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ)))
os.set_inheritable(reading, sys.argv[1] == 'blocked')
os.dup2(writing, 2)
os.execv(sys.argv[2], sys.argv[2:])
";

#[test]
fn nodes_fail_over_and_stop_although_their_log_is_closed_or_blocked() {
    for sink in ["closed", "blocked"] {
        let mut cluster = TestCluster::of(Broker::shared(), 3, 1).config(MESSY).prepare();
        for node in &mut cluster.nodes {
            node.command.splice(..0, ["python3", "-c", WITH_FULL_PIPE, sink].map(str::to_owned));
            node.start();
        }
        cluster.wait_ready();
        let active = cluster.wait_active(0, WITHIN);
        cluster.nodes[active].kill9();
        let successor = wait_other_active(&mut cluster, active);
        cluster.broker.produce(&cluster.topic, &Workload::new(75, 1).chunk(100));
        cluster.wait_clean();
        // So few lines fit into the queue of a blocked log.
        let dropped = cluster.nodes[successor].metric("hotspare_log_lines_dropped_total", "");
        assert_eq!(dropped.map(|lines| lines > 0.0), Some(sink == "closed"));
        cluster.nodes[successor].sigterm();
        cluster.nodes[successor].wait_exit_code(0, WITHIN);
    }
}
