//! Tests of the state machine against a model of both clusters.
#![cfg(test)]

mod faults;
mod formats;
mod operator;
mod world;
