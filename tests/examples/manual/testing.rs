//! The samples of `docs/build/testing.md`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Cluster, Simulation, simulate};
use statekeeper::{ActorRegistry, BoxError, Context, Node};

#[derive(Default, Serialize, Deserialize)]
struct Cart(Vec<String>);

#[statekeeper::actor(name = "cart")]
impl Cart {
    fn put(&mut self, item: String) -> usize {
        self.0.push(item);
        self.0.len()
    }
}

#[tokio::test]
async fn a_cart_counts_its_items() -> Result<(), BoxError> {
    let node = testing::solo().register(Cart::actor()).start().await?;
    let cart = node.actor::<Cart>("ann");
    assert_eq!(cart.put("tea".into()).await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_cart_survives_the_loss_of_its_owner() -> Result<(), BoxError> {
    let cluster = Cluster::start(3, |config| Node::builder(config).register(Cart::actor())).await?;
    let cart = |node| cluster.node(node).actor::<Cart>("ann");
    assert_eq!(cart(0).put("tea".into()).await?, 1);

    cluster.kill(0).await; // the owner
    cluster.ready().await?; // all replicas are in place again
    assert_eq!(cart(1).put("milk".into()).await?, 2);
    Ok(())
}

#[test]
fn a_cart_is_linearizable() {
    let put = |number: u64| CartCall::Put {
        item: number.to_string(),
    };
    simulate(0..20, Cart::actor, put);
}

#[test]
fn the_calls_of_a_cart_stay_compatible() {
    testing::assert_compatible::<Cart>("tests/examples/manual/cart.txt");
}

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Wallet(u64);

#[statekeeper::actor(name = "wallet")]
impl Wallet {
    fn init() -> Self {
        Self(100)
    }

    fn charge(&mut self, price: u64) -> Result<u64, BoxError> {
        self.0 = self.0.checked_sub(price).ok_or("the balance is too low")?;
        Ok(self.0)
    }

    fn balance(&self) -> u64 {
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Hall {
    tickets: u64,
}

#[statekeeper::actor(name = "hall")]
impl Hall {
    async fn buy(&mut self, cx: &Context<Self>, order: u64) -> Result<(), BoxError> {
        cx.actor::<Wallet>("ann").charge(25).with_id(order).await?;
        self.tickets += 1;
        let expiry = cx.timer(format!("ticket {order}"));
        expiry.after(90 * MINUTE, cx.me().expire())?;
        Ok(())
    }

    fn expire(&mut self) {
        self.tickets -= 1;
    }

    fn tickets(&self) -> u64 {
        self.tickets
    }
}

fn actors<R: ActorRegistry>(registry: R) -> R {
    registry.register(Hall::actor()).register(Wallet::actor())
}

#[test]
fn a_ticket_is_charged_once_and_expires() {
    actors(Simulation::new()).run(0..100, async |sim| {
        let opera = sim.actor::<Hall>("opera").retry_for(MINUTE);
        let ann = sim.actor::<Wallet>("ann").retry_for(MINUTE);
        opera.buy(1).await?;
        assert_eq!(ann.balance().await?, 75);

        sim.sleep(120 * MINUTE).await; // takes no real time
        assert_eq!(opera.tickets().await?, 0);
        Ok(())
    });
}
