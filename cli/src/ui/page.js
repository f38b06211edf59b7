// Renders status.json: the output of `ferrolb status -o json` for a node or a cluster, plus `health`, which says what needs attention.
// Names may come from anybody who may write an object, so they only ever become text.
"use strict";

const at = (id) => document.getElementById(id);

function make(name, text, kind) {
  const element = document.createElement(name);
  if (text !== undefined) element.textContent = text;
  if (kind) element.className = kind;
  return element;
}

// A cluster's `nodes` and an agent's `members` use different field names for the same data.
const nodes = (status) =>
  (status.nodes || status.members).map((node) => ({
    name: node.name,
    addresses: node.addresses,
    gone: status.health.absentNodes.includes(node.name),
    state: [node.agent || node.state, ...node.conditions ?? [], node.draining && "draining", node.version, node.proxy !== "none" && node.proxy].filter(Boolean).join(", "),
  }));

function showNodes(all) {
  const most = Math.max(1, ...all.map((node) => node.addresses));
  at("nodes").replaceChildren(...all.map((node) => {
    const item = make("li", undefined, node.gone ? "gone" : "");
    const meter = make("meter");
    meter.max = most;
    meter.value = node.addresses;
    const count = `${node.addresses} ${node.addresses === 1 ? "address" : "addresses"}`;
    item.append(make("b", node.name), make("small", `${count}; ${node.state}`), meter);
    return item;
  }));
}

function showPools(all) {
  at("pools").hidden = all.length === 0;
  at("pools").querySelector("ul").replaceChildren(...all.map((pool) => {
    const item = make("li", undefined, pool.available === 0 ? "full" : "");
    const meter = make("meter");
    meter.max = pool.assigned + pool.available;
    meter.value = pool.assigned;
    const available = pool.available < 1e9 ? pool.available : "billions";
    item.append(make("b", pool.name), make("small", `${pool.family}; ${pool.assigned} assigned, ${available} available`), meter);
    return item;
  }));
}

// A node's status lists its BGP sessions. A cluster's status lists which peers should get routes, and which do.
function peers(status) {
  if (status.peers) return status.peers.map(({name, address, state, prefixes, bfd}) =>
    ({name, up: state === "Established", state: `${address}; ${state}, prefixes: ${prefixes}${bfd ? `; BFD ${bfd}` : ""}`}));
  const named = (field) => new Set(status.services.flatMap((s) => s.addresses.flatMap((a) => a.bgp?.[field] ?? [])));
  const served = named("announcedTo");
  return [...named("peers")].map((name) => ({name, up: served.has(name), state: served.has(name) ? "gets routes" : "gets no route"}));
}

function showPeers(all) {
  at("peers").hidden = all.length === 0;
  at("peers").querySelector("ul").replaceChildren(...all.map((peer) => {
    const item = make("li", undefined, peer.up ? "" : "gone");
    item.append(make("b", peer.name), make("small", peer.state));
    return item;
  }));
}

const key = ({namespace, name}) => `${namespace}/${name}`;

const findings = ({health}) => [...health.problems.map(({text}) => text), ...health.degraded.map((text) => `Service ${text}`)];

// A cluster's status lists the nodes that announce a VIP by BGP; a node's status lists the peers that get the route.
function announcers({node, bgp}) {
  const routed = bgp && (!bgp.withheld || bgp.elsewhere);
  const how = bgp?.nodes ? `from ${bgp.nodes.join(", ")}` : bgp?.withheld ? "from other nodes" : `to ${bgp?.announcedTo.join(", ")}`;
  return [node, routed && `BGP ${how}`].filter(Boolean).join(" and ") || "nobody";
}

function showServices(status) {
  const all = status.services.map((service, index) => ({...service, ...status.health.services[index]}));
  const wanted = at("filter").value.toLowerCase();
  const text = (service) =>
    [service.namespace, service.name, ...service.addresses.flatMap((a) => [a.ip, announcers(a)])].join(" ").toLowerCase();
  const shown = all.filter((service) => text(service).includes(wanted));
  // Services that need attention come first, because only 500 rows are shown.
  shown.sort((a, b) => b.needsAttention - a.needsAttention);
  at("services").replaceChildren(...shown.slice(0, 500).map((service) => {
    const row = make("tr");
    const state = make("td", service.state, service.needsAttention ? "bad" : service.state === "Serving" ? "good" : "");
    state.append(...service.details.map((text) => make("small", text)));
    row.append(
      make("td", key(service)),
      make("td", service.addresses.map((a) => a.ip).join(", ")),
      make("td", service.addresses.map(announcers).join(", ")),
      make("td", `${service.endpoints.used}/${service.endpoints.total}`),
      state,
    );
    return row;
  }));
}

let owners = new Map();

function showMoves(services) {
  const now = new Map(services.flatMap((s) => s.addresses.map((a) => [a.ip, announcers(a)])));
  for (const [ip, node] of now) {
    const before = owners.get(ip);
    if (before === undefined || before === node) continue;
    at("moves").querySelector(".none")?.remove();
    const item = make("li");
    item.append(make("time", new Date().toLocaleTimeString()), ` ${ip}: ${before} → ${node}`);
    at("moves").prepend(item);
  }
  while (at("moves").childElementCount > 200) at("moves").lastElementChild.remove();
  owners = now;
}

function say(text, good) {
  at("state").textContent = text;
  at("state").className = good ? "good" : "bad";
}

let last;

function show(status) {
  if (status.error) return say(status.error, false);
  const found = findings(status);
  const bad = found.length;
  at("whom").textContent = `${status.server || status.node}, version ${status.version}`;
  say(bad ? `${bad} ${bad === 1 ? "thing needs" : "things need"} attention` : "All is well", !bad);
  at("problems").hidden = !bad;
  // A longer list would push everything else off the screen.
  const shown = bad > 20 ? [...found.slice(0, 19), `and ${bad - 19} more, which \`ferrolb status\` shows`] : found;
  at("problems").querySelector("ul").replaceChildren(...shown.map((text) => make("li", text)));
  at("notes").hidden = !status.notes;
  at("notes").querySelector("ul").replaceChildren(...(status.notes ?? []).map((text) => make("li", text)));
  showNodes(nodes(status));
  showPeers(peers(status));
  showPools(status.pools);
  showServices(status);
  // The first status has no earlier VIP owners to compare with.
  showMoves(status.services);
  last = status;
}

async function look() {
  try {
    const answer = await fetch("status.json");
    const status = await answer.json();
    // The server reads the status only while a browser polls, so the first response has no status yet.
    if (status.waiting) return setTimeout(look, 300);
    show(status);
  } catch {
    say("The process that serves this page no longer runs", false);
  }
  setTimeout(look, 2000);
}

at("filter").addEventListener("input", () => last && showServices(last));
look();
