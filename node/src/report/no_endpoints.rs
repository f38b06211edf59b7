//! Explains why a Service has no endpoint although there is a Pod or an EndpointSlice that seems to be meant for it. Pure.

use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::family::Family;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_api::view::{Pod, Service};
use ferrolb_api::{ObjectKey, endpoints};
use ferrolb_source::synth::selects;

/// The EndpointSlice label that names its Service.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The maximum number of similarly named EndpointSlices examined per Service.
const MAX_SIMILAR_SLICES: usize = 100;
/// The maximum number of unlabelled EndpointSlices examined per Service.
const MAX_UNLABELLED_SLICES: usize = 10;

/// Selects the problems that make an EndpointSlice partly or entirely unreadable.
pub fn unread(problems: &[Problem]) -> impl Iterator<Item = &Problem> + Clone {
    problems.iter().filter(|p| {
        p.subject.kind() == Some(Kind::EndpointSlice)
            && matches!(
                p.consequence,
                Consequence::Kept | Consequence::Unused | Consequence::Rest
            )
    })
}

/// Whether the Pod cannot be an endpoint, because it has finished or has no IP.
pub fn is_unusable(pod: &Pod) -> bool {
    pod.finished || pod.ips.is_empty()
}

/// A hint about the Pod or EndpointSlice that was most likely intended for `service`. `unread` comes from [`unread()`], `unusable` has the
/// Pods that cannot be endpoints, and `exists` tests whether a Service exists.
pub fn explain<'p>(
    service: &Service,
    slices: &EndpointIndex,
    unread: impl Iterator<Item = &'p Problem> + Clone,
    mut unusable: impl Iterator<Item = &'p Pod>,
    exists: impl Fn(&ObjectKey) -> bool,
) -> Option<String> {
    let key = &service.key;
    if let Some(text) = other_family(service, slices) {
        return Some(text);
    }
    // Blame a Pod only if the Service has no EndpointSlice, because only then are endpoints derived from Pods.
    if slices.of(key).next().is_none()
        && let Some(pod) =
            unusable.find(|pod| pod.key.namespace() == key.namespace() && selects(service, pod))
    {
        let why = if pod.finished {
            "has finished. Add a running pod"
        } else {
            "has no status.podIP. Set that field to the pod's IP"
        };
        return Some(format!(
            "Pod {} matches its spec.selector, but {why}",
            pod.key
        ));
    }
    let unread = unread.filter_map(|p| Some((p, p.subject.object()?.1)));
    let here = unread.filter(|(_, slice)| slice.namespace() == key.namespace());
    // Match an EndpointSlice to the Service with the longest name prefix: slice `web-api-1` belongs to `web-api` rather than to `web`.
    let eponym = |slice: &ObjectKey| endpoints::services_by_name(slice).filter(&exists).last();
    let mut alike = here.clone();
    let alike = alike.find(|(_, slice)| {
        endpoints::is_named_after(slice, key) && eponym(slice).as_ref() == Some(key)
    });
    if let Some((problem, slice)) = alike {
        return Some(invalid_slice_hint(problem, slice));
    }
    let mut named = slices.named_after(key).take(MAX_SIMILAR_SLICES);
    if let Some((slice, other)) = named.find(|(_, other)| *other != key && !exists(other)) {
        return Some(format!(
            "EndpointSlice {slice} belongs to a Service {}, which does not exist. If it is meant for this one, set its label {SERVICE_NAME_LABEL} to {}",
            other.name(),
            key.name()
        ));
    }
    let mut elsewhere = slices.elsewhere(key);
    if let Some(slice) = elsewhere.find(|slice| !exists(&slice.service)) {
        return Some(format!(
            "EndpointSlice {} names a Service {}, but only applies to its own namespace. Create the EndpointSlice in namespace {}",
            slice.key,
            key.name(),
            key.namespace()
        ));
    }
    // An unlabelled EndpointSlice that is named after no Service may be meant for any Service.
    let unlabelled = here.filter(|(problem, _)| problem.field == "metadata.labels");
    let mut unlabelled = unlabelled.take(MAX_UNLABELLED_SLICES);
    let (problem, slice) = unlabelled.find(|(_, slice)| eponym(slice).is_none())?;
    Some(invalid_slice_hint(problem, slice))
}

/// The hint about a partly or entirely unreadable EndpointSlice.
fn invalid_slice_hint(problem: &Problem, slice: &ObjectKey) -> String {
    let field = match problem.field.as_str() {
        "" => String::new(),
        field => format!("{field}: "),
    };
    let cause = &problem.cause;
    format!("EndpointSlice {slice} may be meant for this Service, but is invalid. {field}{cause}")
}

/// The hint for a Service whose endpoints are all of the wrong IP family.
fn other_family(service: &Service, slices: &EndpointIndex) -> Option<String> {
    let mut slices = slices.of(&service.key);
    let slice = slices.find(|slice| !slice.endpoints.is_empty())?;
    let found = Family::of(slice.endpoints.first()?.address);
    let wanted = Family::ALL.into_iter().find(|family| *family != found)?;
    Some(format!(
        "The endpoints are {found} (EndpointSlice {}), but the Service's IPs are {wanted}. Add {found} to spec.ipFamilies, or add {wanted} \
         endpoints",
        slice.key
    ))
}
