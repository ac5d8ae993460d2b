//! What is known about the request that some records answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use symbolon_tokenizer::{Document, IssuedStandIns, Keys, Lookups, OpenRequest, PersonToken, StandIn, StandInKind};

use crate::named_people::returns_things;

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

    /// Relates a document of the response to the people whom the request names.
    pub(crate) fn attribute(&self, document: &mut Document, keys: &Keys) {
        document.attribute_to(&self.named_people, keys);
        if let [id] = &*self.named_people
            && returns_things(&self.subject, id)
        {
            document.assign_events_to(id, keys);
        }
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
