//! Answers requests for the status.
//!
//! With many Services, writing the status as JSON takes a long time. So it happens on a thread of its own, one answer at a time, and all
//! requests that arrive in the meantime share the next answer. The node's loop copies the list of Services (not the Services
//! themselves) at most once per answer, regardless of how many requests arrive and how fast.

use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::socket::StatusRequest;

/// The pending status requests, and the task that serialises the current response.
#[derive(Debug, Default)]
pub(crate) struct StatusResponder {
    waiting: Vec<StatusRequest>,
    writing: Option<JoinHandle<()>>,
}

impl StatusResponder {
    /// Queues a status request.
    pub(crate) fn enqueue(&mut self, request: StatusRequest) {
        // Drop the requests of clients that have disconnected.
        self.waiting.retain(|request| !request.is_closed());
        self.waiting.push(request);
    }

    /// Whether a `ferrolb status` request is waiting and no response is being serialised.
    pub(crate) fn is_due(&self) -> bool {
        self.writing.is_none() && !self.waiting.is_empty()
    }

    /// Answers all waiting requests with this status.
    pub(crate) fn respond(&mut self, status: impl serde::Serialize + Send + 'static) {
        let requests = std::mem::take(&mut self.waiting);
        self.writing = Some(tokio::task::spawn_blocking(move || {
            let text: Arc<[u8]> = serde_json::to_vec(&status).unwrap_or_default().into();
            for request in requests {
                // The `ferrolb status` client may have disconnected.
                let _ = request.send(Arc::clone(&text));
            }
        }));
    }

    /// Waits until the current response has been serialised and sent. Never returns if there is none.
    pub(crate) async fn response_sent(&mut self) {
        match &mut self.writing {
            Some(writing) => {
                let _ = writing.await;
                self.writing = None;
            }
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use tokio::sync::oneshot;

    use super::*;
    use crate::report::model::NodeStatus;

    fn status(version: &str) -> NodeStatus {
        NodeStatus {
            node: "a".into(),
            version: version.into(),
            proxy: "none".into(),
            proxy_reason: None,
            settled: true,
            members: vec![],
            speaker: Default::default(),
            services: vec![],
            ..NodeStatus::default()
        }
    }

    #[tokio::test]
    async fn one_status_is_made_for_all_who_ask_while_another_is_being_written() {
        let mut responder = StatusResponder::default();
        let (first, first_answer) = oneshot::channel();
        responder.enqueue(first);
        assert!(responder.is_due());
        responder.respond(status("1"));
        let mut later = Vec::new();
        for _ in 0..1000 {
            let (request, answer) = oneshot::channel();
            responder.enqueue(request);
            later.push(answer);
            assert!(!responder.is_due(), "nothing is made while one is written");
        }
        responder.response_sent().await;
        let text = String::from_utf8(first_answer.await.unwrap().to_vec()).unwrap();
        assert!(text.contains(r#""version":"1""#), "{text}");
        assert!(responder.is_due());
        responder.respond(status("2"));
        assert!(!responder.is_due());
        for answer in later {
            let text = String::from_utf8(answer.await.unwrap().to_vec()).unwrap();
            assert!(text.contains(r#""version":"2""#), "{text}");
        }
    }

    #[tokio::test]
    async fn those_who_left_are_not_waited_for() {
        let mut responder = StatusResponder::default();
        for _ in 0..1000 {
            responder.enqueue(oneshot::channel().0);
        }
        assert!(responder.waiting.len() <= 1);
    }
}
