/** Receives the events of `/watch`. An EventSource couldn't send the header that signs in to a server on another host. */

const DATA = "data: ";

export class Watch {
  #closed = new AbortController();

  /**
   * @param {URL} url
   * @param {{onevent: (data: object) => void, onend: (isRefused: boolean) => void}} handlers not called after `close`
   */
  constructor(url, headers, { onevent, onend }) {
    this.url = url;
    this.#receive(headers, onevent)
      .catch(() => false) // The connection was lost.
      .then((isRefused) => this.#closed.signal.aborted || onend(isRefused));
  }

  close() {
    this.#closed.abort();
  }

  /** Pass on events until the stream ends. Return whether the server has refused it. */
  async #receive(headers, onevent) {
    const { signal } = this.#closed;
    const options = { cache: "no-store", credentials: "include", signal };
    const response = await fetch(this.url, { ...options, headers: { ...headers, Accept: "text/event-stream" } });
    if (!response.ok) return response.status < 500;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ;) {
      const { value, done } = await reader.read();
      if (done || signal.aborted) return false;
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const line of lines) if (line.startsWith(DATA)) onevent(JSON.parse(line.slice(DATA.length)));
    }
  }
}
