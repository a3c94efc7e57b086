//! Tests with real services and processes, which are killed, stopped, disconnected or called with wrong arguments.

mod any_language;
mod billing;
mod chunk_crashes;
mod command;
mod compare;
mod compat;
mod compile_errors;
mod deployment;
mod doctor;
mod error_types;
mod examples;
mod existing_app;
mod leases;
mod orders;
mod publish;
mod recover;
mod save_and_publish;
mod scenarios;
mod serve;
mod soak;
mod storm;
mod submit_crashes;
mod surroundings;
mod traces;
