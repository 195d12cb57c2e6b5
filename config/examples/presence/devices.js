// Keeps a table of the connected clients. `?nodes=` names the SSE addresses to try in turn, separated by commas.

const NODES = (new URLSearchParams(location.search).get('nodes') || '127.0.0.1:8090').split(',');
const RETRY_MS = 1000;
// A node that runs answers within 15 s.
const OPEN_WITHIN_MS = 20000;

const table = document.getElementById('devices');
// Sorted by client ID, like the rows.
const devices = [];

// The index at which a client is or belongs.
function indexOf(clientId) {
  let [low, high] = [0, devices.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (devices[middle].clientId < clientId) low = middle + 1;
    else high = middle;
  }
  return low;
}

function update({ clientId, connected, username, since }) {
  const index = indexOf(clientId);
  if (devices[index]?.clientId === clientId) devices.splice(index, 1)[0].row.remove();
  if (connected) {
    const row = table.insertBefore(document.createElement('tr'), devices[index]?.row ?? null);
    // Clients choose their own names, so these must never be parsed as HTML.
    for (const text of [clientId, username, since && new Date(since).toLocaleString()]) row.insertCell().textContent = text ?? '';
    devices.splice(index, 0, { clientId, row });
  }
  document.getElementById('count').textContent = devices.length;
}

function showStatus(text, isLive) {
  document.getElementById('status').textContent = text;
  document.body.classList.toggle('live', isLive);
}

function connect(attempt) {
  const node = NODES[attempt % NODES.length];
  const source = new EventSource(`${node.includes('://') ? '' : 'http://'}${node}/mqtt-sse?topic=%24presence%2F%23`);
  // Those that this stream does not mention before `presence-sync` have left in the meantime.
  const unconfirmed = new Set(devices.map((device) => device.clientId));

  // EventSource itself would retry only the same address, and not at all after an error status.
  function tryNext() {
    clearTimeout(timeout);
    source.close();
    showStatus('Not connected, retrying', false);
    setTimeout(connect, RETRY_MS * (1 + Math.random()), attempt + 1);
  }
  const timeout = setTimeout(tryNext, OPEN_WITHIN_MS);

  source.addEventListener('error', tryNext);
  source.addEventListener('open', () => {
    clearTimeout(timeout);
    showStatus(`Loading from ${node}`, false);
  });
  source.addEventListener('mqtt-message', (event) => {
    const state = JSON.parse(event.data);
    unconfirmed.delete(state.clientId);
    update(state);
  });
  source.addEventListener('presence-sync', () => {
    for (const clientId of unconfirmed) update({ clientId, connected: false });
    showStatus(`Connected to ${node}`, true);
  });
}

connect(0);
