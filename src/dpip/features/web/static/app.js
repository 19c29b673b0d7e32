// Copy buttons, search as you type, and live updates. The pages also work without this script.

const $ = (selector) => document.querySelector(selector);
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
// Behind a reverse proxy, the node may be below a path.
const root = $(".brand").pathname.slice(0, -1);
const announce = (text) => ($("#announcement").textContent = text);

document.addEventListener("click", async ({ target: button }) => {
  if (!button.matches("[data-copy]")) return;
  const command = button.previousElementSibling;
  let result = "Copied";
  try {
    await navigator.clipboard.writeText(command.textContent);
  } catch {
    // The clipboard API needs HTTPS, which a node on a LAN often lacks.
    getSelection().selectAllChildren(command);
    if (!document.execCommand("copy")) result = "Selected";
  }
  button.textContent = announce(result);
  setTimeout(() => {
    button.textContent = "Copy";
    announce("");
  }, 1500);
});

const field = $("[type=search]");
let searching;

async function search() {
  searching?.abort();
  const { signal } = (searching = new AbortController());
  const query = field.value.trim();
  const showResults = query !== field.defaultValue;
  if (showResults) {
    try {
      await new Promise((resolve) => setTimeout(resolve, 80));
      const response = await fetch(`${root}/search?q=${encodeURIComponent(query)}`, { signal });
      $("#found").replaceChildren(...parse(await response.text()).querySelector("#content").children);
      announce($("#found .lead").textContent);
      $("#lost").hidden = true;
    } catch {
      if (!signal.aborted) $("#lost").hidden = false;
      return;
    }
  }
  $("#found").hidden = !showResults;
  $("#content").hidden = showResults;
}

field.addEventListener("input", search);
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && event.target !== field && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    field.focus();
  }
});

// Each live part, with the HTML that the node sent for it last.
const shown = new Map([...document.querySelectorAll("[data-live]")].map((p) => [p, p.outerHTML]));
let events;
let paused = false;

function update(page) {
  for (const [part, html] of shown) {
    const fresh = page.getElementById(part.id);
    if (!fresh || fresh.outerHTML === html) continue;
    shown.set(part, fresh.outerHTML);
    const all = (selector) => [...part.querySelectorAll(selector)];
    const focused = all("a, button, summary").indexOf(document.activeElement);
    const opened = all("details").map((details) => details.open);
    part.className = fresh.className;
    part.replaceChildren(...fresh.childNodes);
    all("details").forEach((details, number) => (details.open = opened[number]));
    all("a, button, summary")[focused]?.focus({ preventScroll: true });
  }
}

function connect() {
  events?.close();
  // Browsers open six connections to a host at most, so hidden tabs give theirs back.
  if (paused || document.hidden) return;
  events = new EventSource(`${root}/events${location.pathname.slice(root.length)}`);
  events.onerror = () => ($("#lost").hidden = false);
  events.onmessage = ({ data }) => {
    $("#lost").hidden = true;
    update(parse(data));
  };
}

if (shown.size) {
  $("#pause").hidden = false;
  $("#pause").addEventListener("click", ({ target }) => {
    paused = !paused;
    target.textContent = `${paused ? "Resume" : "Pause"} live updates`;
    connect();
  });
  document.addEventListener("visibilitychange", connect);
  // The page is current for now: let it finish loading first.
  setTimeout(connect, 1000);
}
