//! What is known about the request that some records answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use symbolon_tokenizer::{
    Document, IssuedStandIns, Lookups, OpenRequest, PersonToken, Record, StandIn, StandInKind, Tokenizer,
};

use crate::named_people::requested_owner;

/// The stand-ins that one API or server turns back.
pub type SharedStandIns = Arc<Mutex<IssuedStandIns>>;

/// One request to an API or a server. Files have the default.
#[derive(Default)]
pub struct Origin {
    pub(crate) issued: Option<SharedStandIns>,
    /// The path that the program has sent.
    pub(crate) path: String,
    /// The path that the API gets.
    pub(crate) api_path: String,
    /// The same path, or the name of the tool.
    pub(crate) subject: String,
    /// The ids of the people whom the request names.
    pub(crate) named_people: Vec<String>,
    /// Whether the response has the status of an error.
    pub(crate) has_failed: bool,
    /// Whether the request can store its values.
    pub(crate) may_write: bool,
    /// The values that the request has in place of stand-ins.
    pub(crate) restored_texts: BTreeSet<String>,
    pub(crate) restored_values: Vec<OpenRequest>,
    /// The people whose values the request has in place of stand-ins.
    pub(crate) owners: BTreeSet<PersonToken>,
}

impl Origin {
    pub(crate) fn lookups(&self) -> Lookups {
        Lookups {
            request_path: self.path.clone(),
            api_path: self.api_path.clone(),
            is_error: self.has_failed,
            ..Lookups::default()
        }
    }

    /// Plans a record of the response, and relates it to the people whom the request names.
    pub(crate) fn plan(&self, record: Record, tokenizer: &mut Tokenizer) -> Document {
        let owner = match &*self.named_people {
            [id] => requested_owner(&self.subject, id),
            _ => None,
        };
        let mut document = tokenizer.plan_response(record, owner.as_ref());
        document.attribute_to(&self.named_people, tokenizer.keys());
        document
    }

    /// Gives the links in a response the owners of the request, because the link to the next page repeats its values.
    pub(crate) fn share_links(&self, stand_ins: &mut [StandIn]) {
        let links = stand_ins
            .iter_mut()
            .filter(|stand_in| matches!(stand_in.kind, StandInKind::Link(_)));
        links.for_each(|link| link.owners.extend(&self.owners));
    }

    /// Begins a request to the API or server that has given out `issued`.
    pub fn new(issued: &SharedStandIns, may_write: bool) -> Self {
        Self {
            issued: Some(Arc::clone(issued)),
            may_write,
            ..Self::default()
        }
    }
}
