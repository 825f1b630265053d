//! Declarations of operations: all that the server and its clients agree on, apart from the JSON.

use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::parameter::Parameter;

/// Operation of the API, with the type `B` of its request body and the type `R` of its response. `()` means no body.
pub struct Operation<B, R> {
    pub contract: Contract,
    types: PhantomData<fn(B) -> R>,
}

/// Response that streams events. `E` is an enum whose JSON has the fields `event` and `data`.
pub struct Events<E>(PhantomData<E>);

/// Response that streams a file.
pub struct File;

/// Function that returns the schema of a type.
pub type Describe = fn(&mut SchemaGenerator) -> Schema;

/// Properties of an [`Operation`], apart from its types.
#[derive(Clone, Copy)]
pub struct Contract {
    /// Unique `operationId`, such as `list_clients`. Generated clients name their functions after it, so it never changes.
    pub id: &'static str,
    /// HTTP method: `GET`, `POST`, `PUT`, `PATCH` or `DELETE`. `GET` includes HEAD requests.
    pub method: &'static str,
    /// Path below `/api/v1/`, such as `clients/{id}`. A placeholder matches one path segment. A placeholder at the end
    /// matches the rest of the path, including slashes.
    pub path: &'static str,
    /// One-line description for `openapi.json`.
    pub about: &'static str,
    /// Minimum role of the caller. [`scopes`](crate::scopes) lists the operations of the scoped roles.
    pub role: Role,
    /// Whether callers that are limited to a tenant are admitted. The handler must keep them from the data of others.
    pub is_open_to_tenants: bool,
    /// Query parameters. Others are refused.
    pub parameters: &'static [Parameter],
    pub answered_by: AnsweredBy,
    /// Schema of one line, if the response can also be JSON Lines.
    pub line: Option<Describe>,
    /// Schema of the response that asks for a confirmation (status 428), if it contains more than an error message.
    pub question: Option<Describe>,
    /// Whether an error response can have the fields of the successful one, in addition to `error`.
    pub has_error_details: bool,
    pub audit: Audit,
    /// Fields of the request body that an audit entry shows, unless the handler adds a note. Others may be secret.
    pub audited_request_fields: &'static [&'static str],
    /// Fields of the response that an audit entry shows.
    pub audited_response_fields: &'static [&'static str],
    /// Whether the log line of a request includes the `topic` of its body.
    pub logs_topic: bool,
}

/// Role that an operation requires. Each includes the permissions of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Metrics,
    Read,
    Operate,
    Admin,
}

/// Nodes that handle a request, unless its parameter `node` selects one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The node that receives the request.
    OneNode,
    /// All nodes, whose replies are merged.
    AllNodes,
    /// All nodes, about the contents of their session stores. A node isn't missing if its failover instance answers.
    AllStores,
}

/// Kind of the audit entry for a request that isn't refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// No entry, as for reads, checks and previews.
    Unrecorded,
    Change,
    /// The response has messages or credentials.
    Export,
    SignIn,
}

impl<B, R> Operation<B, R> {
    /// Declares a read, for the role `read`.
    pub const fn get(id: &'static str, path: &'static str, about: &'static str) -> Self {
        let operation = Self::change(id, "GET", path, about);
        operation.role(Role::Read).audit(Audit::Unrecorded)
    }

    /// Declares a change, for the role `operate`. So do [`put`](Self::put), [`patch`](Self::patch) and
    /// [`delete`](Self::delete).
    pub const fn post(id: &'static str, path: &'static str, about: &'static str) -> Self {
        Self::change(id, "POST", path, about)
    }

    pub const fn put(id: &'static str, path: &'static str, about: &'static str) -> Self {
        Self::change(id, "PUT", path, about)
    }

    pub const fn patch(id: &'static str, path: &'static str, about: &'static str) -> Self {
        Self::change(id, "PATCH", path, about)
    }

    pub const fn delete(id: &'static str, path: &'static str, about: &'static str) -> Self {
        Self::change(id, "DELETE", path, about)
    }

    pub const fn role(mut self, role: Role) -> Self {
        self.contract.role = role;
        self
    }

    pub const fn open_to_tenants(mut self) -> Self {
        self.contract.is_open_to_tenants = true;
        self
    }

    pub const fn parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.contract.parameters = parameters;
        self
    }

    pub const fn on_all_nodes(mut self) -> Self {
        self.contract.answered_by = AnsweredBy::AllNodes;
        self
    }

    pub const fn on_all_stores(mut self) -> Self {
        self.contract.answered_by = AnsweredBy::AllStores;
        self
    }

    pub const fn or_json_lines<L: JsonSchema>(mut self) -> Self {
        self.contract.line = Some(SchemaGenerator::subschema_for::<L>);
        self
    }

    pub const fn or_question<Q: JsonSchema>(mut self) -> Self {
        self.contract.question = Some(SchemaGenerator::subschema_for::<Q>);
        self
    }

    pub const fn error_details(mut self) -> Self {
        self.contract.has_error_details = true;
        self
    }

    pub const fn audit(mut self, audit: Audit) -> Self {
        self.contract.audit = audit;
        self
    }

    pub const fn audit_request_fields(mut self, names: &'static [&'static str]) -> Self {
        self.contract.audited_request_fields = names;
        self
    }

    pub const fn audit_response_fields(mut self, names: &'static [&'static str]) -> Self {
        self.contract.audited_response_fields = names;
        self
    }

    pub const fn log_topic(mut self) -> Self {
        self.contract.logs_topic = true;
        self
    }

    const fn change(
        id: &'static str,
        method: &'static str,
        path: &'static str,
        about: &'static str,
    ) -> Self {
        let contract = Contract {
            id,
            method,
            path,
            about,
            role: Role::Operate,
            is_open_to_tenants: false,
            parameters: &[],
            answered_by: AnsweredBy::OneNode,
            line: None,
            question: None,
            has_error_details: false,
            audit: Audit::Change,
            audited_request_fields: &[],
            audited_response_fields: &[],
            logs_topic: false,
        };
        Operation {
            contract,
            types: PhantomData,
        }
    }
}

impl Contract {
    /// Returns whether this is the contract of `operation`.
    pub fn is<B, R>(&self, operation: Operation<B, R>) -> bool {
        self.id == operation.contract.id
    }

    /// Returns the names of the path placeholders, such as `id` for `clients/{id}`.
    pub fn placeholders(&self) -> impl Iterator<Item = &'static str> {
        self.path.split(['{', '}']).skip(1).step_by(2)
    }
}
