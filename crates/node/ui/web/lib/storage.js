/** Web storage that falls back to memory where it is blocked or full. */

/** @param {() => Storage} area */
function storage(area) {
  /** @type {Map<string, string>} */
  const fallback = new Map();
  // A proxy may serve several clusters below one origin; they must not get each other's tokens.
  const scope = new URL("../", document.baseURI).pathname;
  return {
    /** Returns "" for a missing item. @param {string} name */
    get(name) {
      try {
        return fallback.get(name) ?? area().getItem(scope + name) ?? "";
      } catch {
        return "";
      }
    },
    /** An empty value removes the item. @param {string} name @param {string} value */
    set(name, value) {
      fallback.delete(name);
      try {
        area().removeItem(scope + name);
        if (value) area().setItem(scope + name, value);
      } catch {
        fallback.set(name, value);
      }
    },
  };
}

export const tabStorage = storage(() => sessionStorage);
export const browserStorage = storage(() => localStorage);
