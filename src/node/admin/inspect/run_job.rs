//! The command `job run`: the only one here that changes an actor.

use crate::call::Maintenance;
use crate::log::one_line;
use crate::node::Node;

use crate::node::admin::requests::peers::NodeQuery;

impl Node {
    /// Ends the backoff of a job. The actor stores that, so this waits in its mailbox.
    ///
    /// # Errors
    /// The job is not in a backoff, or its actor has not answered.
    #[doc(hidden)]
    pub async fn run_job(&self, actor_type: &str, key: &str, name: &str) -> Result<(), String> {
        let actor = self.inspect().key_of(actor_type, key)?;
        let request = Maintenance::RunJob(name.to_owned()).request();
        let refusal = self.ask::<Option<String>>(actor.borrowed(), request);
        let refusal = refusal.await.map_err(|error| {
            format!("{error}; 'actor show' says whether the job waits, and what its actor does")
        })?;
        if let Some(reason) = refusal {
            return Err(format!("nothing has changed, since {}", one_line(&reason)));
        }
        // A task on a former owner ends when it asks the actor.
        let query = NodeQuery::WakeJobs(actor_type.to_owned(), key.to_owned());
        self.inspect().ask_all::<()>(query).await;
        Ok(())
    }
}
