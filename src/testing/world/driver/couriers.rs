//! Drives the courier of each simulated node. Its counterpart in a real node is
//! `runtime/sends/courier.rs`. A simulation has no disks and no exports, so each reply is stable.

use crate::call;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::sends::{Courier, CourierEffect, CourierInput, Purpose};
use crate::protocol::shard::requests;
use crate::protocol::types::{DurableSince, NodeId};

use super::super::clients::{SimClient, SimRequest};
use super::super::faults::FaultPoint;
use super::super::port::ActorOnNode;
use super::{DriverEvent, SimDriver};

impl SimDriver {
    pub(in super::super) fn wake_courier(&mut self, (node, actor): ActorOnNode, has_marks: bool) {
        let input = CourierInput::Wake { actor, has_marks };
        self.events
            .add(self.port.later(0..5), DriverEvent::Courier(node, input));
    }

    pub(super) fn tick_couriers(&mut self) {
        let busy = self.couriers.iter().filter(|(_, it)| !it.is_idle());
        for node in Vec::from_iter(busy.map(|(node, _)| node.clone())) {
            self.schedule_now(DriverEvent::Courier(node, CourierInput::Tick));
        }
    }

    /// Gives a courier the outcome of its request, unless a fault drops it.
    pub(super) fn answer_courier(
        &mut self,
        node: NodeId,
        purpose: Purpose,
        mut outcome: Result<Blob, CallError>,
    ) {
        if self.faults.at(FaultPoint::Cast).is_some() {
            outcome = Err(CallError::Lost);
        }
        let input = CourierInput::Answered {
            purpose,
            since: DurableSince::default(),
            reply: call::read_send_reply(outcome),
        };
        self.schedule_now(DriverEvent::Courier(node, input));
    }

    pub(super) fn step_courier(&mut self, node: &NodeId, input: CourierInput) {
        if !self.nodes.runs(node) {
            return;
        }
        let courier = self.couriers.entry(node.clone());
        let courier = courier.or_insert_with(|| Courier::new(self.planted));
        courier.handle(input);
        for effect in Vec::from_iter(std::iter::from_fn(|| courier.next_effect())) {
            match effect {
                CourierEffect::Ask {
                    to,
                    request,
                    purpose,
                } => {
                    let open = SimRequest::plain(node.clone(), to, SimClient::Courier(purpose));
                    self.ask(open, requests::send_request(&request));
                }
                CourierEffect::AwaitStable { .. } => {
                    let event = DriverEvent::Courier(node.clone(), CourierInput::Stable(Ok(())));
                    self.events.add(self.port.later(0..20), event);
                }
                CourierEffect::InDoubt { .. } => {}
            }
        }
    }
}
