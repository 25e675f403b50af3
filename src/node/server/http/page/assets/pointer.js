// Keeps live updates from moving a control away from the pointer.

const CONTROLS = "button, summary, a";
/** Updates resume after this time, even if the release is never seen. */
const PRESS_MAX_MS = 30_000;
/** On a touch screen, the click can follow the release by this much. */
const CLICK_DELAY_MS = 400;

/** @type {Set<() => void>} */
const deferred = new Set();
let isPressed = false;
let timer = 0;

/**
 * Runs an update, but not between a press and its click. Then scrolls so that the control under the pointer stays in place.
 * @param {() => void} update
 */
export function keepStill(update) {
  if (isPressed) return void deferred.add(update);
  const control = document.querySelector(`:is(${CONTROLS}):hover`);
  const top = control?.getBoundingClientRect().top ?? 0;
  update();
  const shift = control?.getClientRects().length ? control.getBoundingClientRect().top - top : 0;
  if (shift !== 0) (control?.closest("dialog") ?? window).scrollBy(0, shift);
}

/** @param {number} delayMs */
function resumeAfter(delayMs) {
  window.clearTimeout(timer);
  timer = window.setTimeout(() => {
    isPressed = false;
    const updates = [...deferred];
    deferred.clear();
    updates.forEach(keepStill);
  }, delayMs);
}

addEventListener("pointerdown", ({ button, target }) => {
  if (button !== 0 || !(target instanceof Element) || !target.closest(CONTROLS)) return;
  isPressed = true;
  resumeAfter(PRESS_MAX_MS);
});
addEventListener("pointerup", () => resumeAfter(CLICK_DELAY_MS));
for (const type of ["pointercancel", "contextmenu", "blur"]) addEventListener(type, () => resumeAfter(0));
addEventListener(
  "click",
  () => {
    // The control's own handler draws at once.
    isPressed = false;
    resumeAfter(0);
  },
  { capture: true },
);
