//! Revocation of a pod that calls the nucleus without a sidecar.

use kgents_tests::Agent;
use kgents_tests::http::message;

use super::cluster::Cluster;

#[test]
fn revoking_a_pod_ends_the_streams_of_its_token() {
    let cluster = Cluster::start("", "");
    let agent = Agent::start();
    cluster.mesh.add(&agent);
    let open = |account| {
        let pod = cluster.pod("team", account);
        let request = pod.rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"));
        let mut stream = request.open();
        assert!(stream.event().unwrap().get("result").is_some());
        stream
    };
    let mut revoked = open("job");
    let mut other = open("other");
    cluster
        .mesh
        .cli(&["identity", "revoke", "job.team"])
        .ended(0);
    let last = revoked.event().unwrap();
    assert!(last["error"].to_string().contains("was revoked"), "{last}");
    assert_eq!(revoked.event(), None);
    // One release may go to the stream that has ended.
    agent.release();
    agent.release();
    assert!(other.event().unwrap().get("result").is_some());
}
