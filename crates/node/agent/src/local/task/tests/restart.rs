//! What keeps an instance in the catalog through a restart of its agent.

use super::*;

#[tokio::test(start_paused = true)]
async fn services_return_within_seconds_of_a_refuted_departure() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 80).await.unwrap();
    agent.local.departure_refuted();
    // The leader hears of the departure before the agent does, or some seconds later.
    for seconds in [4, 5] {
        servers.with(|inner| inner.model = <_>::default());
        sleep(seconds * SECOND).await;
        assert_eq!(servers.with(|inner| inner.model.lines()), ["web 80", "service:web critical"]);
    }
}
