//! The agent's state before the source's first full list: it changes nothing, and its status lists the objects that are still unread.

use std::sync::Arc;

use ferrolb_api::change::Batch;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_source::Source;
use tokio::sync::mpsc;

use crate::proxy_choice::ProxyChoice;
use crate::report::model::NodeStatus;
use crate::socket::StatusRequest;

/// Waits for the initial list of objects, and answers requests for the status meanwhile. `None` if the source ends first.
pub(crate) async fn first<Src: Source>(
    source: &mut Src,
    requests: &mut mpsc::Receiver<StatusRequest>,
    me: &str,
    proxy: ProxyChoice,
) -> Option<Batch> {
    loop {
        tokio::select! {
            batch = source.next() => return batch,
            Some(request) = requests.recv() => answer(request, me, proxy, source.waits_for()),
        }
    }
}

pub(crate) fn answer(request: StatusRequest, me: &str, proxy: ProxyChoice, waits_for: Vec<String>) {
    let status = status(me, proxy, waits_for);
    let text: Arc<[u8]> = serde_json::to_vec(&status).unwrap_or_default().into();
    // The `ferrolb status` client may have disconnected.
    let _ = request.send(text);
}

fn status(me: &str, proxy: ProxyChoice, waits_for: Vec<String>) -> NodeStatus {
    let problem = |what: String| {
        let text = format!(
            "this node is waiting for the initial list of objects. Until then it changes nothing, and existing rules stay in place. Not \
             read yet: {what}"
        );
        Problem::new(Subject::Input, Cause::reported(kinds::WAITS, text))
    };
    let problems = waits_for.into_iter().map(problem).collect();
    NodeStatus {
        proxy_reason: proxy.reason.map(str::to_owned),
        ..NodeStatus::new(me, proxy.name(), problems)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use tokio::sync::oneshot;

    use super::*;

    /// A source that says nothing until its channel is used.
    struct ChannelSource(mpsc::Receiver<Batch>);

    impl Source for ChannelSource {
        async fn next(&mut self) -> Option<Batch> {
            self.0.recv().await
        }

        fn waits_for(&self) -> Vec<String> {
            vec!["Service: connection refused".to_owned()]
        }
    }

    #[tokio::test]
    async fn the_status_says_what_the_node_waits_for_until_it_comes() {
        let (tell, batches) = mpsc::channel(1);
        let (ask, mut requests) = mpsc::channel(1);
        let mut source = ChannelSource(batches);
        let waiting = first(&mut source, &mut requests, "a", ProxyChoice::named(None));
        let asking = async {
            let (request, answer) = oneshot::channel();
            ask.send(request).await.unwrap();
            let status: NodeStatus = serde_json::from_slice(&answer.await.unwrap()).unwrap();
            assert_eq!((status.node.as_str(), status.settled), ("a", false));
            let said = status.problems[0].to_string();
            assert!(
                said.contains("Not read yet: Service: connection refused"),
                "{said}"
            );
            tell.send(Batch::default()).await.unwrap();
        };
        let (batch, ()) = tokio::join!(waiting, asking);
        assert!(batch.is_some());
    }
}
