//! The entry point: parses the command line, and runs a node, an attached shell or a subcommand.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use crate::{BoxError, StartError};
use anyhow::{Result, anyhow};
use clap::ArgMatches;
use futures_util::future::LocalBoxFuture;
use nix::sys::signal::Signal;
use tokio::runtime::Builder;

use crate::app::builder::App;
use crate::app::log::Log;
use crate::app::options::node::GUARDIAN;
use crate::app::options::parser::CommandLine;
use crate::app::options::{Options, Task, usage};
use crate::app::process::{allocator, init, limits};
use crate::app::shell;
use crate::app::{lifecycle, remote, status, subcommands};
use crate::host::job;
use crate::node::admin::text::output::print_error;
use crate::util::advice::set_program;

/// The application's setup function, type-erased. It fails with a `clap::Error` if a flag of the
/// application is missing.
type Setup<'a> = Box<dyn FnOnce(ArgMatches) -> LocalBoxFuture<'a, Result<App, BoxError>> + 'a>;

/// Runs this process as a node of your application, or as one of its tools. Call it as the whole
/// `main`, without `#[tokio::main]`: it builds the runtime.
///
/// The argument of `setup` is [`Options`], or a clap parser of yours into which they are flattened:
///
/// ```no_run
/// # use serde::{Deserialize, Serialize};
/// # use statekeeper::{Answer, BoxError, Context, GenServer};
/// # struct Account { bank: String }
/// # impl GenServer for Account {
/// #     const NAME: &'static str = "account";
/// #     type State = ();
/// #     type Call = ();
/// #     async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> { Ok(()) }
/// #     async fn handle_call(&self, _: &Context<Self>, (): (), _: &mut ())
/// #         -> Result<Answer, BoxError> { Ok(Answer::NONE) }
/// # }
/// use statekeeper::app::{self, App, Options};
///
/// /// The accounts of our game.
/// #[derive(clap::Parser)]
/// #[command(version)]
/// struct Args {
///     #[command(flatten)]
///     node: Options,
///     /// The URL of the bank
///     #[arg(long, env = "BANK_URL")]
///     bank: String,
/// }
///
/// fn main() -> std::process::ExitCode {
///     app::main(async |Args { node, bank }| Ok(App::new(node).register(Account { bank })))
/// }
/// ```
///
/// `setup` runs in the runtime, after the log has started and before the node starts, so it can
/// connect to a database. It also runs for `replay`, `help COMMAND`, `--print-openapi` and
/// `--print-typescript`, so give those your required flags too. It does not run for
/// `cluster status`, `--remsh` and the other tools, which need no flags of yours.
///
/// The process re-executes itself once, to
/// [configure its allocator](crate::guide::memory#the-allocator).
/// The process also starts copies of itself: the guardian, the other nodes of `--cluster`, and the
/// node if the process is the first one of a container. So `main` should do nothing else before,
/// except to install a `tracing` subscriber of your own. Without one, each panic outside an actor
/// is one line of the log, with the level ERROR. With one, panics go to the panic hook as usual.
///
/// One user's nodes on a machine find each other through the data directory, so give each
/// application its own `--data`. A service logs your binary's crate from the level info, and other
/// crates from warn; `--log` and `RUST_LOG` change that.
///
/// Your parser must use clap 4. If a later release adds a flag, a variable or a command whose name
/// you use already, yours wins. The built-in flag then gets a prefix, as in
/// `--statekeeper-http-streams`, and the built-in variable is not read. The built-in command still
/// works in the shell.
///
/// The exit code is 0 after a graceful shutdown, 65 for bad arguments, and 1 after any other error,
/// including one of `setup`.
///
/// # Panics
/// Within a tokio runtime, or if the argument of `setup` does not contain [`Options`].
pub fn main<A: clap::Parser>(setup: impl AsyncFnOnce(A) -> Result<App, BoxError>) -> ExitCode {
    if std::env::args_os().skip(1).eq([GUARDIAN]) {
        crate::guardian::watch();
        return ExitCode::SUCCESS;
    }
    // The name of a closure begins with its crate, which is also the target of its log events.
    let own_crate = std::any::type_name_of_val(&setup).split("::").next();
    let line = CommandLine::new(A::command(), std::env::args_os());
    let setup: Setup<'_> =
        Box::new(|matches| Box::pin(async move { setup(A::from_arg_matches(&matches)?).await }));
    run(&line, own_crate.unwrap_or_default(), setup)
}

fn run(line: &CommandLine, own_crate: &str, setup: Setup<'_>) -> ExitCode {
    if io::stdin().is_terminal() && job::is_in_background() {
        // `stty tostop` must not suspend a node that writes its log.
        job::block(Signal::SIGTTOU);
    }
    let (options, matches) = match line.parse() {
        Ok(parsed) => parsed,
        Err(error) => return refuse(error),
    };
    set_program(usage::program());
    if !options.export_stores.is_empty() {
        return subcommands::export_stores(&options.export_stores);
    }
    if options.starts_node() {
        allocator::configure();
    }
    let is_init = options.starts_node() && !options.node.no_guardian && init::is_first_process();
    let has_shell = !options.no_shell && !shell::is_unattended();
    let log = Log::start(
        own_crate,
        options.log,
        options.log_format,
        has_shell,
        !options.tied,
    );
    let mut runtime = Builder::new_current_thread();
    if options.starts_node() && !is_init {
        if let Err(limit) = limits::check(options.threads) {
            return report(&anyhow!(limit), &log);
        }
        // tokio defaults to one worker per processor of the machine or its container.
        runtime = Builder::new_multi_thread();
        if let Some(threads) = options.threads {
            runtime.worker_threads(threads);
        }
    }
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&anyhow!("cannot start a runtime: {error}"), &log),
    };
    let outcome = runtime.block_on(Box::pin(async {
        if is_init {
            let code = init::run().await;
            return code
                .map(ExitCode::from)
                .map_err(|why| anyhow!("cannot start the node: {why}"));
        }
        let app = async { setup(matches).await.map_err(setup_error) };
        dispatch(&options, app, line, &log, has_shell).await
    }));
    // The threads that read standard input end with the process.
    runtime.shutdown_background();
    outcome.unwrap_or_else(|error| match error.downcast() {
        Ok(bad_arguments) => refuse(bad_arguments),
        Err(error) => report(&error, &log),
    })
}

/// Does what the options ask for. `app` is awaited only if that needs the application.
async fn dispatch(
    options: &Options,
    app: impl Future<Output = Result<App>>,
    line: &CommandLine,
    log: &Log,
    has_shell: bool,
) -> Result<ExitCode> {
    let has_succeeded = match (&options.task, &options.remsh) {
        (Some(Task::Help { command }), _) => {
            return Ok(match &command[..] {
                [] => subcommands::help(line),
                [word] if line.definition.find_subcommand(word).is_some() => {
                    subcommands::help_on_tool(word, line)
                }
                words => subcommands::help_on(&words.join(" "), app.await),
            });
        }
        (Some(Task::Admin(command)), _) => return Ok(remote::run(command, options).await),
        (Some(Task::Completions { shell }), _) => {
            return Ok(subcommands::completions(*shell, line));
        }
        (Some(Task::Status { node, is_json }), _) => {
            return Ok(status::run(node.as_deref(), *is_json, options).await);
        }
        (Some(Task::Replay { file }), _) => return Ok(subcommands::replay(file, app.await?).await),
        (None, None) if options.print_openapi || options.print_typescript => {
            return Ok(subcommands::print_api(app.await?));
        }
        (None, Some(name)) => remote::attach(name, options, log).await?,
        (None, None) => lifecycle::run(app.await?, line, log, has_shell).await?,
    };
    Ok(ExitCode::from(u8::from(!has_succeeded)))
}

fn setup_error(error: BoxError) -> anyhow::Error {
    match error.downcast::<clap::Error>() {
        Ok(bad_arguments) => anyhow::Error::new(*bad_arguments),
        Err(other) => anyhow::Error::from_boxed(other),
    }
}

/// Prints an error of the command line, or the help that it has asked for.
fn refuse(error: clap::Error) -> ExitCode {
    if error.use_stderr() {
        print_error(usage::error_text(error).trim_end());
        return ExitCode::from(usage::BAD_ARGUMENTS);
    }
    // This fails if the reader closes the pipe early, as `head` does.
    let _ = error.print();
    ExitCode::SUCCESS
}

/// Reports the error with which the process ends, and returns its exit code.
fn report(error: &anyhow::Error, log: &Log) -> ExitCode {
    if !log.fatal_error(&format!("{error:#}")) {
        for line in format!("error: {error:#}").lines() {
            print_error(&crate::log::one_line(line));
        }
    }
    match error.downcast_ref::<StartError>() {
        Some(
            StartError::Name { .. }
            | StartError::Timings(_)
            | StartError::Backups(_)
            | StartError::Waiting(_),
        ) => {
            print_error(&format!("\nUsage: {}", usage::usage()));
            ExitCode::from(usage::BAD_ARGUMENTS)
        }
        Some(
            StartError::NameInUse { .. }
            | StartError::Listen { .. }
            | StartError::Cookie { .. }
            | StartError::Registered(_)
            | StartError::DiskNotChosen
            | StartError::Other(_),
        )
        | None => ExitCode::FAILURE,
    }
}
