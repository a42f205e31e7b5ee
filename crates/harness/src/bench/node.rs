//! The program of a node in its own process. It prints `up`, and then answers each line of its
//! input with one line. Every node has these commands, and its role adds others:
//!
//! ```text
//!   connect PEER   ->  connected
//!   await MEMBERS  ->  there                  that many serve, and all copies are in place
//!   vitals         ->  [IS_SERVING, VITALS]   in JSON
//!   leave          ->  left, or the error
//!   depart         ->  departed, or the error: leaves as a process does that then exits
//! ```

use statekeeper::config::Config;
use statekeeper::{Node, Status, Stopped};

use super::{Failed, GUARDIAN, Res, json};
use crate::process::lines;

/// The default configuration, with a guardian.
pub fn config(name: &str) -> Res<Config> {
    let this = std::env::current_exe()?.into_os_string();
    let mut config = Config::new(name);
    config.guardian = Some(vec![this, GUARDIAN.into()]);
    Ok(config)
}

/// Answers the commands above, and passes the words of any other line to `commands`.
pub async fn serve(node: &Node, mut commands: impl AsyncFnMut(&[&str]) -> Res<String>) -> Res<()> {
    answer_lines(async |words| match *words {
        ["connect", peer] => {
            node.connect(peer).await?;
            Ok("connected".into())
        }
        ["await", members] => {
            let members: usize = members.parse()?;
            node.wait_for(|view| view.members.len() == members && view.status == Status::Serving)
                .await;
            Ok("there".into())
        }
        ["vitals"] => json(&(node.view().status == Status::Serving, node.vitals())),
        ["leave"] => Ok(match node.leave().await {
            Ok(()) => "left".into(),
            Err(reason) => reason.to_string(),
        }),
        ["depart"] => {
            let leaver = node.clone();
            tokio::spawn(async move { leaver.leave().await });
            Ok(match node.departed().await {
                Stopped::Left(Ok(())) => "departed".into(),
                why => why.to_string(),
            })
        }
        _ => commands(words).await,
    })
    .await
}

/// The line protocol alone, for any process. It returns only if a command fails.
pub async fn answer_lines(mut commands: impl AsyncFnMut(&[&str]) -> Res<String>) -> Res<()> {
    println!("up");
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        let words = Vec::from_iter(line.split(' '));
        println!("{}", commands(&words).await?);
    }
    // A node exits without a leave: the others are exiting too, and may have no headroom.
    std::process::exit(0)
}

/// The error for a line that is no command.
pub fn unknown(words: &[&str]) -> Failed {
    format!("not understood: {}", words.join(" ")).into()
}
