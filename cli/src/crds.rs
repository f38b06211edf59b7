//! `ferrolb crds`.

use ferrolb_api::crd::definition;
use ferrolb_source::yaml;

use crate::error::{Error, print};

pub(crate) const EXAMPLES: &str = "\
Example:
  ferrolb crds | kubectl apply -f -

Existing MetalLB resources work with these CRDs. If MetalLB's own CRDs are
already installed, keep them.";

pub(crate) fn main() -> Result<(), Error> {
    print(
        yaml::documents(&[&definition::all()[..], &definition::bgp::all()].concat())
            .map_err(Error::failed)?
            .as_bytes(),
    )
}
