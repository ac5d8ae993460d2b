// Copies commands, focuses the search field, and keeps the live parts of a page up to date. Pages work without it.

const UPDATE_INTERVAL_MS = 1000;
// The interval while a page waits for a search or for its first data.
const LOADING_INTERVAL_MS = 150;
const pauseButton = document.getElementById("pause");
const toast = document.getElementById("toast");
let toastTimer;

function showToast(text) {
  toast.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (toast.textContent = ""), 4000);
}

addEventListener("click", async ({ target }) => {
  const button = target.closest("button.command");
  if (!button) return;
  try {
    await navigator.clipboard.writeText(button.textContent);
    showToast("Copied. Paste it into your terminal.");
  } catch {
    getSelection().selectAllChildren(button.querySelector("code"));
    showToast("The browser does not allow copying. The command is selected, so press Ctrl C.");
  }
});

addEventListener("keydown", (event) => {
  if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  document.getElementById("find").focus();
});

const isPaused = () => pauseButton?.ariaPressed === "true";
pauseButton?.removeAttribute("hidden");
pauseButton?.addEventListener("click", () => (pauseButton.ariaPressed = String(!isPaused())));

// A part does not change while the user selects text in it, has the keyboard focus in it, or is about to click in it.
// While the user works in another window, it always changes.
function isInUse(part) {
  const selection = getSelection();
  if (!selection.isCollapsed && selection.containsNode(part, true)) return true;
  return document.hasFocus() && part.querySelector(":focus-visible, a:hover, button:hover, :active") !== null;
}

function replaceParts(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  for (const fresh of template.content.querySelectorAll("[data-live]")) {
    const part = document.getElementById(fresh.id);
    if (!part || part.innerHTML === fresh.innerHTML || isInUse(part)) continue;
    const scrollPositions = [...part.querySelectorAll(".scroll")].map((table) => table.scrollLeft);
    part.replaceChildren(...fresh.childNodes);
    part.querySelectorAll(".scroll").forEach((table, index) => (table.scrollLeft = scrollPositions[index] ?? 0));
  }
}

// Another program could listen at this address later and offer false commands, so the page stops using it.
function stop(reason) {
  for (const link of document.querySelectorAll("a[href^='/']")) link.removeAttribute("href");
  for (const control of document.querySelectorAll("form input, form select, form button, #pause")) control.disabled = true;
  const notice = document.createElement("p");
  notice.className = "notice";
  notice.textContent = `${reason} This page no longer updates.`;
  document.getElementById("ended").append(notice);
}

// Requests the live parts. Returns whether the console still answers.
async function update() {
  const part = !isPaused() && document.querySelector("[data-searching]") ? "search" : "live";
  let response, html;
  try {
    response = await fetch(location.href, { headers: { "Symbolon-Part": part }, redirect: "manual" });
    html = await response.text();
  } catch {
    response = null;
  }
  if (response?.headers.get("Symbolon-Instance") === document.documentElement.dataset.instance) {
    if (!isPaused()) replaceParts(html);
    return true;
  }
  stop(
    response?.status === 403
      ? "A new link has logged this browser out. Open the newest link that symbolon console has printed."
      : "The console has ended. To start it again, run symbolon console.",
  );
  return false;
}

async function updateRegularly() {
  // A paused page keeps asking, so that it notices when the console ends.
  if (!document.hidden && !(await update())) return;
  scheduleUpdate();
}

function scheduleUpdate() {
  const isLoading = !isPaused() && document.querySelector("[data-searching], [data-loading]") !== null;
  setTimeout(updateRegularly, isLoading ? LOADING_INTERVAL_MS : UPDATE_INTERVAL_MS);
}

scheduleUpdate();
