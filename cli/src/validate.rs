//! `ferrolb validate`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, list};
use ferrolb_api::reason::Reason;
use ferrolb_controller::pool::eligible::unknown_namespace;
use ferrolb_controller::{Assignments, Settings, State, desired};
use ferrolb_node::internal::roles;
use ferrolb_source::decode::{self, METALLB_NAMESPACE};
use ferrolb_source::proxy_config::is_about_another_mode;
use serde::Serialize;
use serde_json::Value;

use crate::args::Proxy;
use crate::error::{Error, print};
use crate::output::{Output, encode};

pub(crate) const EXAMPLES: &str = "\
Examples:
  ferrolb validate /etc/ferrolb
  ferrolb validate pools.yaml web.yaml
  ferrolb validate -f pools.yaml -f services/
  kubectl kustomize . | ferrolb validate -

The command validates every kind that the agent reads, including MetalLB and
kube-proxy configuration. For Helm, Kustomize and similar files, it suggests
what to validate instead. If PATH contains a pool, it also simulates IP
allocation and lists the Services that would get no IP. Validation is offline,
so it cannot detect IPs already in use in a cluster or on the network.

Exit codes: 0 no problem, 1 there are problems or PATH cannot be read, 2 invalid
arguments.";

#[derive(Debug, Args)]
pub(crate) struct ValidateArgs {
    /// A file, a directory as for `ferrolb node --manifests`, or - for standard input
    #[arg(value_name = "PATH", required_unless_present = "filename")]
    paths: Vec<PathBuf>,

    /// A path, given as for kubectl. All paths are validated together
    #[arg(short, long, value_name = "PATH", value_delimiter = ',')]
    filename: Vec<PathBuf>,

    /// Datapath of the nodes that will use the manifests
    #[arg(long, value_enum, default_value = "auto")]
    proxy: Proxy,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// The result of validating the manifests.
#[derive(Debug, Serialize)]
struct Report {
    /// The number of objects decoded from the manifests, including objects with individual invalid fields.
    objects: usize,
    problems: Vec<Problem>,
    /// Findings that may be harmless, and do not affect the exit code.
    notes: Vec<Problem>,
}

pub(crate) fn main(args: &ValidateArgs) -> Result<(), Error> {
    let paths = [&args.paths[..], &args.filename].concat();
    let (mut notes, mut invalid_roles) = (Vec::new(), Vec::new());
    let batch = ferrolb_source::files::once::read_each(&paths, |origin, value| {
        notes.extend(decode::notes(&value).map(|note| note.at(origin)));
        invalid_roles.extend(roles_problem(&value).map(|problem| problem.at(origin)));
    });
    let mut report = report(batch.map_err(Error::failed)?, notes);
    report.problems.extend(invalid_roles);
    // kubeadm writes `mode: ""` and `strictARP: false` by default, and neither needs a change.
    report.problems.retain(|p| {
        let is_default = p.field == "ipvs.strictARP" && p.message().starts_with("false is ignored");
        !is_default && (args.proxy == Proxy::Ipvs || !is_about_another_mode(p))
    });
    let encoded = encode(&report, args.output)?;
    let for_people = encoded.is_none();
    let lines = || report.problems.iter().map(|p| format!("{p}\n")).collect();
    print(encoded.unwrap_or_else(lines).as_bytes())?;
    for note in report.notes.iter().filter(|_| for_people) {
        let is_pool = note.subject.kind() == Some(Kind::IpAddressPool);
        let unless = is_pool.then_some(", unless the cluster has one already");
        crate::log::print_error(format!("note: {note}{}", unless.unwrap_or_default()));
    }
    let objects = match report.objects {
        0 => "no valid object of a kind that ferrolb reads".to_owned(),
        n => count(n, "valid object"),
    };
    match report.problems.len() {
        0 if for_people => print(format!("{objects}, no problem\n").as_bytes()),
        0 => Ok(()),
        n => Err(Error::Failed(format!("{}, {objects}", count(n, "problem")))),
    }
}

/// Returns the first invalid entry, if `object` is the `ferrolb-roles` ConfigMap.
fn roles_problem(object: &Value) -> Option<Problem> {
    if object["kind"] != "ConfigMap" || object["metadata"]["name"] != roles::CONFIG_MAP {
        return None;
    }
    let entries = object["data"].as_object()?.iter().map(|(key, value)| {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        (key.clone(), text)
    });
    let text = roles::Record(entries.collect()).mistake()?;
    Some(Problem::new(Subject::Input, Cause::Invalid { text }))
}

fn count(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

fn report(batch: Batch, mut notes: Vec<Problem>) -> Report {
    let mut problems = batch.problems.unwrap_or_default();
    // If the input has no pool, assume that the pools are defined elsewhere.
    let is_pool = |change: &Change| match change {
        Change::Upsert(object) => matches!(object.kind(), Kind::IpAddressPool | Kind::LegacyConfig),
        Change::Remove(..) => false,
    };
    if batch.changes.iter().any(is_pool) {
        let origins: BTreeMap<_, _> = batch.origins.into_iter().collect();
        // Validate as for a cluster, to avoid warnings about missing Namespace objects: a cluster would supply their labels.
        let mut state = State::new(Settings {
            pool_namespace: Some(METALLB_NAMESPACE.to_owned()),
            ..Settings::default()
        });
        state.apply_all(&batch.changes);
        // If the input has no advertisement at all, the cluster may have them, so an unadvertised pool is only a note.
        let is_advertisement = |change: &Change| {
            matches!(
                change.kind(),
                Kind::L2Advertisement | Kind::BgpAdvertisement
            )
        };
        let advertised = batch.changes.iter().any(is_advertisement);
        let unadvertised = state.unadvertised().filter(|_| advertised);
        let of_pools = state.problems().iter().cloned().chain(unadvertised);
        let of_services = refusals(&batch.changes, &problems);
        let located = |problem: Problem| {
            let object = problem.subject.object();
            let origin = object.and_then(|(kind, key)| origins.get(&(kind, key.clone())));
            let origin = origin.map(ToString::to_string).unwrap_or_default();
            problem.at(origin)
        };
        problems.extend(of_pools.chain(of_services).map(located));
        notes.extend(state.unadvertised().filter(|_| !advertised).map(located));
    }
    let mut problems = list::limited(problems);
    problems.sort_by_cached_key(|problem| {
        let (file, line) = problem.origin.rsplit_once(':').unwrap_or_default();
        (file.to_owned(), line.parse::<usize>().ok())
    });
    for problem in &mut problems {
        // Do not report that an invalid object's previous version stays in effect: `ferrolb validate` has no previous version.
        if problem.consequence == Consequence::Kept {
            problem.consequence = Consequence::Nothing;
        }
    }
    Report {
        objects: batch.changes.len(),
        problems,
        notes: list::limited(notes),
    }
}

/// Placeholder Service CIDRs for offline validation, because the allocator assigns a VIP only to a Service that has a ClusterIP.
const SERVICE_CIDRS: [&str; 2] = ["10.96.0.0/12", "fd00:10:96::/108"];

/// Runs the allocator and returns the Service requests that it refuses, except those that are already `known` or that depend on facts only
/// a cluster has.
fn refusals(changes: &[Change], known: &[Problem]) -> Vec<Problem> {
    let mut state = State::new(Settings {
        service_cidrs: SERVICE_CIDRS.iter().flat_map(|net| net.parse()).collect(),
        service_cidrs_are_assumed: true,
        ..Settings::default()
    });
    state.apply_all(changes);
    let (pools, outcomes) = (state.pools(), desired(&state, &Assignments::new()).outcomes);
    let certain = outcomes.iter().filter_map(|(key, outcome)| {
        let (problem, service) = (outcome.problem(key)?, state.services().get(key)?);
        let requested = service.annotations().requested.iter();
        let mut asked = requested.chain(&service.load_balancer_ip);
        let lacks_labels = |pool| unknown_namespace(pool, service, state.namespaces()).is_some();
        let lacks_family = service.primary_family.is_none() && service.cluster_ips.is_empty();
        let is_left_out = match outcome.reason {
            Reason::InvalidRequest => known.iter().any(|p| p.subject == problem.subject),
            Reason::FamilyMismatch => lacks_family,
            _ if outcome.field == "spec.ipFamilies" => lacks_family,
            Reason::UnknownPool => false,
            _ => pools.iter().any(lacks_labels) && asked.all(|ip| pools.containing(*ip).is_some()),
        };
        (!is_left_out).then_some(problem)
    });
    certain.collect()
}
