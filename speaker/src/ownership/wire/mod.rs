//! The wire format of the messages between nodes. `codec`, `message` and `state` encode, `key` and `seal` protect, `session` rejects old
//! datagrams, `keys` rotates the key, and `transport` sends and receives. The meaning of the messages is not handled here.

pub mod codec;
pub mod key;
pub mod keys;
pub mod message;
pub mod seal;
pub mod session;
mod state;
pub mod transport;

#[cfg(test)]
mod recorded;
#[cfg(test)]
mod tests;
