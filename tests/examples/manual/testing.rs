//! The samples of `docs/testing.md`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::{Cluster, Simulation, simulate};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};

struct Cart;

#[derive(Serialize, Deserialize)]
struct Put(String, ReplyTo<usize>);

impl GenServer for Cart {
    const NAME: &'static str = "cart";
    type State = Vec<String>;
    type Call = Put;

    async fn init(&self, _: &Context<Self>) -> Result<Vec<String>, BoxError> {
        Ok(Vec::new())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Put(item, to): Put,
        items: &mut Vec<String>,
    ) -> Result<Answer, BoxError> {
        items.push(item);
        to.reply(&items.len())
    }
}

#[tokio::test]
async fn a_cart_counts_its_items() -> Result<(), BoxError> {
    let node = Node::builder("test").register(Cart).solo().start().await?;
    let cart = node.server::<Cart>("ann");
    assert_eq!(cart.call(|to| Put("tea".into(), to)).await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_cart_survives_the_loss_of_its_owner() -> Result<(), BoxError> {
    let cluster = Cluster::start(3, |config| Node::builder(config).register(Cart)).await?;
    let cart = cluster.node(0).server::<Cart>("ann");
    assert_eq!(cart.call(|to| Put("tea".into(), to)).await?, 1);

    cluster.kill(0).await; // the owner
    cluster.ready().await?; // all replicas are in place again
    let cart = cluster.node(1).server::<Cart>("ann");
    assert_eq!(cart.call(|to| Put("milk".into(), to)).await?, 2);
    Ok(())
}

#[test]
fn a_cart_is_linearizable() {
    let put = |number: u64| Put(number.to_string(), ReplyTo::NOBODY);
    simulate(0..20, || Cart, put);
}

const MINUTE: Duration = Duration::from_secs(60);

struct Wallet;

#[derive(Serialize, Deserialize)]
enum Money {
    Charge(u64, ReplyTo<u64>),
    Balance(ReplyTo<u64>),
}

impl GenServer for Wallet {
    const NAME: &'static str = "wallet";
    type State = u64;
    type Call = Money;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(100)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Money,
        balance: &mut u64,
    ) -> Result<Answer, BoxError> {
        match call {
            Money::Charge(price, to) => {
                *balance = balance.checked_sub(price).ok_or("the balance is too low")?;
                to.reply(balance)
            }
            Money::Balance(to) => to.reply(balance),
        }
    }
}

struct Hall;

#[derive(Serialize, Deserialize)]
enum Call {
    Buy(u64, ReplyTo<()>),
    Expire,
    Tickets(ReplyTo<u64>),
}

impl GenServer for Hall {
    const NAME: &'static str = "hall";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        tickets: &mut u64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Buy(order, to) => {
                let wallet = cx.server::<Wallet>("ann").with_id(order);
                wallet.call(|to| Money::Charge(25, to)).await?;
                let expiry = cx.timer(format!("ticket {order}"));
                expiry.after(90 * MINUTE, Call::Expire)?;
                *tickets += 1;
                to.reply(&())
            }
            Call::Expire => {
                *tickets -= 1;
                Ok(Answer::NONE)
            }
            Call::Tickets(to) => to.reply(tickets),
        }
    }
}

#[test]
fn a_ticket_is_charged_once_and_expires() {
    let simulation = Simulation::new().register(|| Hall).register(|| Wallet);
    simulation.run(0..100, async |sim| {
        let opera = sim.server::<Hall>("opera").retry_for(MINUTE);
        let ann = sim.server::<Wallet>("ann").retry_for(MINUTE);
        opera.call(|to| Call::Buy(1, to)).await?;
        assert_eq!(ann.call(Money::Balance).await?, 75);

        sim.sleep(120 * MINUTE).await; // takes no real time
        assert_eq!(opera.call(Call::Tickets).await?, 0);
        Ok(())
    });
}
