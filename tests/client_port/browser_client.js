// Flo's frames over a browser's own WebSocket, in the layout of the official JavaScript client.
(() => {
  const text = (value) => [...new TextEncoder().encode(value)];
  const number = (value, bytes) =>
    Array.from({ length: bytes }, (_, at) => Number((BigInt(value) >> BigInt(8 * at)) & 255n));
  const counted = (bytes, width) => [...number(bytes.length, width), ...bytes];

  function crc32(bytes) {
    let crc = ~0;
    for (const byte of bytes) {
      crc ^= byte;
      for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
    }
    return ~crc >>> 0;
  }

  function frame(id, code, key, value, options) {
    const names = [...counted(text("default"), 2), ...counted(text(key), 2)];
    const payload = [...names, ...counted(text(value), 4), ...counted(options, 2)];
    const head = [...text("FLO\0"), ...number(payload.length, 4), ...number(id, 8)];
    const tail = [...number(code, 2), 1, 0, ...number(0, 8), ...payload];
    return new Uint8Array([...head, ...number(crc32([...head, ...tail]), 4), ...tail]);
  }

  // Resolves to a client, or rejects if the socket does not open.
  window.connectFlo = (url) =>
    new Promise((resolve, reject) => {
      const socket = new WebSocket(url, "flo-proto");
      const open = new Map();
      const pushed = [];
      let made = 0;
      const ask = (code, key, value = "", options = []) =>
        new Promise((answered) => {
          open.set(++made, answered);
          socket.send(frame(made, code, key, value, options));
        });
      socket.binaryType = "arraybuffer";
      socket.onerror = () => reject(new Error("refused"));
      socket.onmessage = ({ data }) => {
        const header = new DataView(data);
        const id = Number(header.getBigUint64(8, true));
        const body = new TextDecoder().decode(data.slice(32));
        if (open.has(id)) open.get(id)({ status: header.getUint8(21), body });
        else pushed.push(body);
        open.delete(id);
      };
      socket.onopen = () =>
        resolve({
          pushed,
          get: (key) => ask(0x101, key),
          append: (stream, payload) => ask(0x130, stream, payload),
          subscribe: (stream, id) => ask(0x137, stream, "", [0x23, 0, 0x53, 8, ...number(id, 8)]),
        });
    });
})();
