//! `ferrolb migrate finish`: backs up and deletes the MetalLB and kube-proxy that ferrolb has replaced.

mod object;
mod plan;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use ferrolb_node::coexist::follow;
use ferrolb_source::cluster::access::Connection;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use self::object::{Object, REMOVABLE, SAVED};
use self::plan::{Plan, Step};
use super::cluster::within;
use super::session::{Session, SessionArgs, confirm, say};
use crate::api::{failed, runtime};
use crate::error::Error;

pub(super) const EXAMPLES: &str = "\
Examples:
  Remove MetalLB and kube-proxy, after `ferrolb migrate apply`:
    ferrolb migrate finish --backup backup.json

The pools, their namespace, the CRDs and kube-proxy's ConfigMap are kept. To
roll back, run `kubectl apply -f backup.json` and then `ferrolb migrate undo`.

Exit codes: 0 done, 1 the removal was refused, a step failed or you declined,
2 invalid arguments.";

#[derive(Debug, clap::Args)]
pub(crate) struct FinishArgs {
    #[command(flatten)]
    session: SessionArgs,

    /// New file for the backup, which contains Secrets [default:
    /// ferrolb-backup-TIME.json, or none with --print]
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,

    /// Confirm that Flux, Argo CD, an operator or an add-on manager no longer
    /// manages MetalLB and kube-proxy
    #[arg(long)]
    unmanaged: bool,
}

pub(crate) fn main(args: &FinishArgs) -> Result<(), Error> {
    runtime()?.block_on(finish(args))
}

async fn finish(args: &FinishArgs) -> Result<(), Error> {
    let (connection, plan) = prepare(args).await?;
    for note in &plan.notes {
        say(&format!("# {note}"))?;
    }
    if plan.steps.is_empty() {
        return say("# There is nothing to remove.");
    }
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let default = PathBuf::from(format!("ferrolb-backup-{now}.json"));
    let path = args.backup.as_ref().unwrap_or(&default);
    let file = path.display();
    if !args.session.print || args.backup.is_some() {
        let unsaved = |error| format!("cannot create {file}: {error}. Choose another --backup");
        save(path, &plan.backup).map_err(|error| Error::Failed(unsaved(error)))?;
        say(&format!("# Saved a backup, with Secrets, in {file}"))?;
    }
    if args.session.print {
        return plan.steps.iter().try_for_each(|step| say(&step.command()));
    }
    if let Err(error) = approve(args, &connection, &plan).await {
        // The removal was cancelled, so delete its backup file: it contains Secrets, and would block a rerun with the same `--backup`.
        if std::fs::remove_file(path).is_ok() {
            say(&format!("# Deleted the unused backup {file}"))?;
        }
        return Err(error);
    }
    for step in &plan.steps {
        let advice = |why| Error::Failed(format!("{why}. Keep {file}, and run the command again"));
        execute(&connection, step, args.session.timeout)
            .await
            .map_err(advice)?;
    }
    say(&format!(
        "Removed. To roll back, run `kubectl apply -f {file}`, and then `ferrolb migrate undo`."
    ))
}

/// Asks the user to confirm the removal plan. Fails if the user declines, or if the plan changes meanwhile.
async fn approve(args: &FinishArgs, connection: &Connection, plan: &Plan) -> Result<(), Error> {
    let titles = |plan: &Plan| Vec::from_iter(plan.steps.iter().map(Step::title));
    confirm(titles(plan), &connection.server, args.session.yes)?;
    // Someone may have run `migrate undo` while the prompt was waiting.
    if !args.session.yes && titles(&prepare(args).await?.1) != titles(plan) {
        return Err(Error::failed("the plan has changed: run the command again"));
    }
    Ok(())
}

/// Reads the cluster, and plans the removal of MetalLB and kube-proxy.
async fn prepare(args: &FinishArgs) -> Result<(Connection, Plan), Error> {
    let session = Session::open(&args.session).await?;
    let (connection, survey) = (&session.connection, &session.survey);
    let replaced = plan::replaced(survey, &session.own, session.class()).map_err(Error::Failed)?;
    let mut all = Vec::new();
    for (version, kinds) in REMOVABLE.into_iter().chain(SAVED) {
        for kind in kinds.split(' ') {
            all.extend(list(connection, version, kind, &survey.pool_namespace, &all).await?);
        }
    }
    let plan = plan::plan(survey, &replaced, &all, args.unmanaged).map_err(Error::Failed)?;
    Ok((session.connection, plan))
}

/// Lists a kind in all namespaces. Of the Secrets and ConfigMaps outside `namespace`, lists only the Helm release records of `known`
/// workloads.
async fn list(
    connection: &Connection,
    version: &'static str,
    kind: &'static str,
    namespace: &str,
    known: &[Object],
) -> Result<Vec<Object>, Error> {
    let every = ListParams::default;
    let mut queries = vec![every()];
    if ["Secret", "ConfigMap"].contains(&kind) {
        let workloads = known.iter().filter(|object| object.program().is_some());
        let releases = Vec::from_iter(workloads.filter_map(|w| Some(w.release()?.1))).join(",");
        let records = every().labels(&format!("owner=helm,name in ({releases})"));
        queries = vec![
            every().fields(&format!("metadata.namespace={namespace}")),
            records.fields(&format!("metadata.namespace!={namespace}")),
        ];
    }
    let api = follow::api(&connection.client, version, kind, "");
    let mut found = Vec::new();
    for query in queries {
        match api.list(&query).await {
            Ok(list) => found.extend(list.iter().map(|o| Object::new(version, kind, json!(o)))),
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(failed(connection, &error, &format!("list {kind}"))),
        }
    }
    Ok(found)
}

/// Creates the backup, and syncs the file and its directory entry.
fn save(path: &Path, backup: &Value) -> io::Result<()> {
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(format!("{backup:#}\n").as_bytes())?;
    file.sync_all()?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Patches an object, or deletes it and waits until it is gone.
async fn execute(connection: &Connection, step: &Step, limit: Duration) -> Result<(), String> {
    let Step { object, patch } = step;
    let client = &connection.client;
    let api = follow::api(client, object.version, object.kind, &object.namespace);
    let refused = |verb, error| failed(connection, &error, &format!("{verb} {object}")).to_string();
    if let Some((_, patch)) = patch {
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let patched = api.patch(&object.name, &params, &patch).await;
        return patched.map(drop).map_err(|error| refused("patch", error));
    }
    match api.delete(&object.name, &DeleteParams::background()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        deleted => drop(deleted.map_err(|error| refused("delete", error))?),
    }
    let advice = "remove its finalizers, or stop the controller that recreates it";
    let gone = async || match api.get_opt(&object.name).await {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(format!("{object} still exists: {advice}")),
        Err(error) => Err(refused("get", error)),
    };
    within(limit, gone).await
}
