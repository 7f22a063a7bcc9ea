//! Entering a request into the tables of its session, so that one which comes again is not executed again.

use std::sync::Arc;

use mfs::telemetry::metrics as m;
use mfs::types::op::Operation;
use mfs::types::{Errno, Sequence, Slot};
use mfs::wire::{Failure, ProtocolCode, Refusal};

use crate::rpc::open_table::Opening;
use crate::rpc::reply_cache::Begun;
use crate::rpc::run::{Granted, Responder};
use crate::rpc::session::Session;
use crate::rpc::sink::{Executed, Recipient, Sink};
use crate::rpc::tree::Tree;

/// Enters a request into the tables of its session. `None` if it is answered, or joined one that runs.
pub(super) fn enter<T: Tree>(
    session: &Session<T>,
    operation: &mut Operation,
    once: Option<(Slot, Sequence)>,
    responder: Responder,
) -> Option<Sink> {
    let mut recipient = match once {
        None => Recipient::Sender(responder),
        Some((slot, sequence)) => {
            let begun = session.replies.lock().begin(slot, sequence, operation);
            match begun {
                Err(refusal) => {
                    responder.refuse(refusal);
                    return None;
                }
                Ok(Begun::Repeated(run)) => {
                    m::SERVER_REPLIES_REMEMBERED.add_one();
                    run.join(responder);
                    return None;
                }
                Ok(Begun::Execute(run)) => {
                    run.join(responder);
                    Recipient::Slot(slot, run)
                }
            }
        }
    };
    let id = match operation {
        Operation::Open(open) => open.open,
        Operation::Create(create) => create.open,
        _ => return Some(Sink { to: recipient, opening: None }),
    };
    let permit = || Arc::clone(&session.share.opens).try_acquire_owned();
    let begun = session.opens.lock().begin(id, permit);
    let refused = match (begun, &mut *operation) {
        (Ok(Opening::New(run)), _) => {
            if let Recipient::Sender(responder) = recipient {
                run.join(responder);
                recipient = Recipient::Opening;
            }
            return Some(Sink { to: recipient, opening: Some((id, run)) });
        }
        (Ok(Opening::Running(run)), Operation::Open(_)) => {
            if let Recipient::Sender(responder) = recipient {
                run.join(responder);
            }
            return None;
        }
        (Ok(Opening::Open), Operation::Open(_)) => {
            return Some(Sink { to: recipient, opening: None });
        }
        (Ok(_), _) => Failure::Protocol(Refusal::new(
            ProtocolCode::Malformed,
            format!("open number {id} is in use: a client never uses one twice"),
        )),
        (Err(_), _) => Failure::File(Errno::NFile),
    };
    let sink = Sink { to: recipient, opening: None };
    sink.finish(session, Err(refused), Granted::NOTHING, Executed::No);
    None
}
