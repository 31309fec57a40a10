// Random numbers that are the same in each run.

/**
 * Returns a function that returns numbers from 0 to 1: a linear congruential generator with the constants of Numerical Recipes.
 * @param {number} seed
 */
export function seeded(seed) {
  let state = seed;
  return () => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return state / 2 ** 32;
  };
}
