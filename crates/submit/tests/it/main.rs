//! Tests of the HTTP routes of submission.

mod routes;
