//! A graceful shutdown on signals, for a program with a `main` of its own.

use crate::host::signals::Signals;
use crate::{BoxError, Failure, Node, Stopped};

impl Node {
    /// Handles SIGTERM, SIGINT and SIGHUP from now on. The future waits for one of them, and then
    /// makes the node [leave](Self::leave). It completes when the node has
    /// [departed](Self::departed), for this reason or another, and the process may exit. Needs the
    /// feature `app`.
    ///
    /// A second SIGTERM or SIGINT, at least a second later, ends the process at once. A SIGINT or
    /// SIGHUP that the process ignores, as under `nohup`, stays ignored.
    ///
    /// ```no_run
    /// # async fn run(node: statekeeper::Node) -> Result<(), statekeeper::BoxError> {
    /// node.leave_on_signal().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// No signal handler can be installed, the node has failed, or it could not hand everything
    /// over.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[doc(alias = "graceful shutdown", alias = "SIGTERM")]
    pub fn leave_on_signal(&self) -> impl Future<Output = Result<(), BoxError>> + Send + use<> {
        let (node, signals) = (self.clone(), Signals::new());
        async move {
            let mut signals = signals?;
            let on_signal = async {
                signals.any().await;
                let left = async {
                    // `departed` has the result.
                    let _ = node.leave().await;
                    std::future::pending().await
                };
                tokio::select! {
                    never = left => never,
                    signal = signals.forced_exit() => std::process::exit(signal.code()),
                }
            };
            let stopped = tokio::select! {
                biased;
                stopped = node.departed() => stopped,
                never = on_signal => never,
            };
            match stopped {
                // A sole node has no peer to hand over to.
                Stopped::Left(Ok(()) | Err(Failure::NotMember)) => Ok(()),
                Stopped::Left(Err(failure)) => Err(format!("not handed over: {failure}").into()),
                failed => Err(failed.into()),
            }
        }
    }
}
