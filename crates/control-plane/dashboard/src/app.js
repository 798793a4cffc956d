// Entry point. A browser does not retry a module or style sheet that failed to load, as happens when
// a master fails or the network changes at that moment, so this reloads the page instead.

const RELOADS = "reloads";
const MAX_RELOADS = 3;
const RELOAD_DELAY_MS = 500;

async function load() {
  for (const link of document.querySelectorAll("link")) {
    if (link.rel === "stylesheet" && !link.sheet?.cssRules.length) throw new Error(`failed to load ${link.href}`);
  }
  await import("./router.js");
  sessionStorage.removeItem(RELOADS);
}

load().catch((error) => {
  const reloads = Number(sessionStorage.getItem(RELOADS));
  if (reloads < MAX_RELOADS) {
    sessionStorage.setItem(RELOADS, String(reloads + 1));
    setTimeout(() => location.reload(), RELOAD_DELAY_MS);
  } else {
    document.querySelector("main")?.replaceChildren(`The dashboard could not start (${error}). Reload the page to try again.`);
  }
});
