// The Debug Adapter Protocol on a pair of streams, for the connection to the editor and for that to gdb.
const { EventEmitter } = require("node:events");

/** @typedef {import("@vscode/debugprotocol").DebugProtocol.Response} Response */

/** Emits "request" and "event" with each such message. The connection numbers the messages that it sends. */
class Connection extends EventEmitter {
  #output;
  #unread = Buffer.alloc(0);
  #sent = 0;
  /** @type {Map<number, (response: Response) => void>} */
  #waiting = new Map();

  /**
   * @param {NodeJS.ReadableStream} input
   * @param {NodeJS.WritableStream} output
   */
  constructor(input, output) {
    super();
    this.#output = output;
    // A write fails only if the peer has gone, which the connection's owner learns in another way.
    output.on("error", () => {});
    input.on("data", (bytes) => this.#receive(bytes));
  }

  /** @param {Buffer} bytes */
  #receive(bytes) {
    this.#unread = Buffer.concat([this.#unread, bytes]);
    for (;;) {
      const header = /Content-Length: (\d+)\r\n\r\n/.exec(this.#unread.toString("latin1"));
      if (!header) return;
      const start = header.index + header[0].length;
      const end = start + Number(header[1]);
      if (this.#unread.length < end) return;
      const message = JSON.parse(this.#unread.toString("utf8", start, end));
      this.#unread = this.#unread.subarray(end);
      if (message.type === "response") {
        this.#waiting.get(message.request_seq)?.(message);
        this.#waiting.delete(message.request_seq);
      } else {
        this.emit(message.type, message);
      }
    }
  }

  /** @param {object} message */
  send(message) {
    const text = JSON.stringify({ ...message, seq: ++this.#sent });
    this.#output.write(`Content-Length: ${Buffer.byteLength(text)}\r\n\r\n${text}`);
  }

  /**
   * Sends a request. `answered` runs before any later message is emitted, which a promise could not guarantee.
   * @param {string} command
   * @param {object | undefined} parameters
   * @param {(response: Response) => void} answered
   */
  request(command, parameters, answered) {
    this.send({ type: "request", command, arguments: parameters });
    this.#waiting.set(this.#sent, answered);
  }

  /**
   * Sends a request, and returns the body of its response. Throws if the request fails.
   * @param {string} command
   * @param {object} [parameters]
   * @returns {Promise<any>}
   */
  ask(command, parameters) {
    return new Promise((resolve, reject) => {
      this.request(command, parameters, (it) => (it.success ? resolve(it.body) : reject(new Error(it.message))));
    });
  }
}

exports.Connection = Connection;
