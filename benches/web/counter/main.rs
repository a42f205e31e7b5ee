//! The player as a virtual object of Restate. The only argument is the address to listen on.

use restate_sdk::prelude::*;

struct Player;

#[object]
impl Player {
    #[handler]
    async fn reward(&self, cx: ObjectContext<'_>, amount: i64) -> Result<i64, TerminalError> {
        let points = cx.get::<i64>("points").await?.unwrap_or_default() + amount;
        cx.set("points", points);
        Ok(points)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("no address")?.parse()?;
    let server = HttpServer::new(Endpoint::builder().bind(Player).build());
    server.listen_and_serve(address).await;
    Ok(())
}
