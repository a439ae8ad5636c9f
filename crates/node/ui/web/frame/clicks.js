/** Keeps the second half of a double click or tap from hitting what the first half has put under the pointer. */

/** Some phones don't count taps, and a user taps again if a page is slow to open. */
const REPEAT_MS = 1000;
const REPEAT_PIXELS = 24;

/** @type {{ click: MouseEvent, control: Element | null, address: string } | undefined} */
let first;

/** Must see each click before its target does. @param {MouseEvent} click */
export function ignoreRepeatedClick(click) {
  // The keyboard and scripts click without a count.
  if (!click.detail) return;
  const control = /** @type {Element} */ (click.target).closest("a, button, label, summary, tr");
  if (first && control !== first.control) {
    const distance = Math.hypot(click.clientX - first.click.clientX, click.clientY - first.click.clientY);
    const hasOpenedPage = first.control?.matches("a, tr") && location.href !== first.address;
    const isHasty = hasOpenedPage && control?.matches("button") && click.timeStamp - first.click.timeStamp < REPEAT_MS;
    if (distance < REPEAT_PIXELS && (click.detail > 1 || isHasty)) {
      click.preventDefault();
      click.stopImmediatePropagation();
      return;
    }
  }
  first = { click, control, address: location.href };
}
