/** A relay in front of a port, which can hold back what is sent there, as a congested network does. */

import { connect, createServer } from "node:net";
import { listen } from "./agent.js";

export class Link {
  address = "";
  #isHeld = false;
  /** @type {Set<import("node:net").Socket>} */
  #callers = new Set();

  /** @param {import("node:test").TestContext} test @param {string} host @param {() => number} port known at the first call */
  static async start(test, host, port) {
    const link = new Link();
    const server = createServer((caller) => {
      const callee = connect(port(), host);
      link.#callers.add(caller);
      caller.on("data", (bytes) => callee.write(bytes));
      if (link.#isHeld) caller.pause();
      callee.pipe(caller);
      const close = () => {
        link.#callers.delete(caller);
        for (const socket of [caller, callee]) socket.destroy();
      };
      for (const socket of [caller, callee]) socket.on("error", close).on("close", close);
    });
    link.address = `${host}:${await listen(server, host)}`;
    test.after(() => {
      server.close();
      for (const caller of link.#callers) caller.destroy();
    });
    return link;
  }

  hold() {
    this.#isHeld = true;
    for (const caller of this.#callers) caller.pause();
  }

  release() {
    this.#isHeld = false;
    for (const caller of this.#callers) caller.resume();
  }
}
