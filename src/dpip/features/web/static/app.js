// Copy buttons, and search as you type. The pages also work without this script.

const $ = (selector) => document.querySelector(selector);
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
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
const opened = location.href;
let searching;

async function search() {
  searching?.abort();
  const { signal } = (searching = new AbortController());
  const query = field.value.trim();
  const showResults = query !== field.defaultValue;
  if (showResults) {
    try {
      await new Promise((resolve) => setTimeout(resolve, 80));
      const address = `${field.form.action}?${new URLSearchParams(new FormData(field.form))}`;
      const response = await fetch(address, { signal });
      // So that Back from a result shows this search.
      history.replaceState(null, "", address);
      $("#found").replaceChildren(...parse(await response.text()).querySelector("#content").children);
      announce($("#found .lead").textContent);
      $("#lost").hidden = true;
    } catch {
      if (!signal.aborted) $("#lost").hidden = false;
      return;
    }
  }
  if (!showResults) history.replaceState(null, "", opened);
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
