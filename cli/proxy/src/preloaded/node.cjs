// Leads connections to APIs with a key to the proxy of `symbolon run`. Many clients open them without looking at HTTPS_PROXY:
// Node before 24.5, the WebSocket library ws, AWS's SDK.
'use strict';
const [proxy, ...sites] = (process.env.SYMBOLON_RUN || '').split(' ');
// A sandbox within the run may have a network and a proxy of its own.
const isOurs = (process.env.HTTPS_PROXY || proxy).endsWith(proxy);
if (sites.length > 0 && isOurs) {
  const net = require('net');
  const [address, port] = proxy.split(':');
  const exact = new Set(sites);
  const below = sites.filter((site) => site.startsWith('*')).map((site) => site.slice(1));
  const isApi = (host, port) => {
    const site = `${String(host).toLowerCase().replace(/\.$/, '')}:${port}`;
    return exact.has(site) || below.some((domain) => site.endsWith(domain));
  };
  const { connect } = net.Socket.prototype;
  net.Socket.prototype.connect = function (...words) {
    // One array, if the caller is Node itself: options and a callback.
    const all = Array.isArray(words[0]) ? words[0] : net._normalizeArgs(words);
    const options = all[0];
    if (options && isApi(options.host, options.port)) {
      all[0] = { ...options, host: address, port: Number(port), lookup: undefined };
    }
    return connect.call(this, all);
  };
}
