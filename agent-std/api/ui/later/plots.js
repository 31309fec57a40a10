// The readings of a board or device, each with a plot of its last day.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { section, short } from '../parts.js';
import { number, quantity, span } from '../text.js';

/** @typedef {{Check: string, Name: string, Title: string, Unit: string, Value: number | null, Points: (number | null)[]}} Plot */
/** @typedef {{Step: number, Age: number, Plots: Plot[], LeftOut?: number, Outdated?: boolean}} Plots */
/** Milliseconds since a value, and the value. It is null in a gap. @typedef {{age: number, value: number | null}} Point */

/** The plots cover whole hours, and only as many as the oldest point needs. */
const HOUR = 3_600_000;
/** Milliseconds within which a server takes the newest point. Until then, that is no gap. */
const SAMPLE = 70_000;
/** Width and height of a plot in its own coordinates. The page stretches it. */
const [WIDTH, HEIGHT] = [1000, 100];

const say = {
  failed: 'The readings cannot be read:',
  noValue: 'no current value',
  outdated: 'Some values may be out of date, so they are not shown.',
  leftOut: (/** @type {number} */ count) => `${number(count)} more left out: a node has at most 16 readings, and their names must be short.`,
  gaps: ', with gaps',
};

/** Reads the plots of a node, and returns their section. @param {import('../main.js').View} view @param {string} node */
export default async function plots(view, node) {
  try {
    return draw(await view.read('internal/ui/list/plots', { node, stale: '1' }));
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    // Older servers and those of Consul have no plots.
    if (error.status === 501) return null;
    return section('readings', 'Readings', h('p', { class: 'notice' }, say.failed, ' ', h('code', null, error.message)), { open: true });
  }
}

/** @param {Plots | null} found */
function draw(found) {
  if (!found || (!found.Plots.length && !found.LeftOut)) return null;
  const all = found.Plots.map((plot) => ({ plot, points: pointsOf(plot, found) }));
  const length = Math.max(1, ...all.map(({ points }) => Math.ceil(points[0].age / HOUR))) * HOUR;
  return section('readings', 'Readings', [
    h('ul', { class: 'plots' }, all.map(({ plot, points }) => card(plot, points, length))),
    found.Outdated && h('p', { class: 'dim' }, say.outdated),
    found.LeftOut && h('p', { class: 'dim' }, say.leftOut(found.LeftOut)),
  ], { open: true });
}

/** The points from the first value on. The present value is the last one. @param {Plot} plot @param {Plots} found @returns {Point[]} */
function pointsOf({ Points, Value }, { Step, Age }) {
  const points = Points.map((value, at) => ({ age: Age + (Points.length - 1 - at) * Step, value }));
  if (Age < SAMPLE && Value !== null && points.at(-1)?.value === null) points.pop();
  // The server keeps the points with fewer digits. That difference is no change.
  const isSame = (/** @type {number | null} */ value) => value !== null && Value !== null && Math.fround(value) === Math.fround(Value);
  for (const point of points) if (isSame(point.value)) point.value = Value;
  points.push({ age: 0, value: Value });
  return points.slice(points.findIndex(({ value }) => value !== null));
}

/** @param {Plot} plot @param {Point[]} points @param {number} length of its time in milliseconds */
function card({ Check, Name, Title, Unit, Value }, points, length) {
  const values = points.flatMap(({ value }) => value ?? []);
  const [low, high] = [Math.min(...values), Math.max(...values)];
  const place = (/** @type {number} */ age, /** @type {number} */ value) => {
    const height = low === high ? 0.5 : (value - low) / (high - low);
    return `${((1 - age / length) * WIDTH).toFixed(1)},${((1 - height) * HEIGHT).toFixed(1)}`;
  };
  // Each part begins with a line of no length, so that a point between two gaps is a dot.
  const line = points.map(({ age, value }, at) => {
    if (value === null) return '';
    return at > 0 && points[at - 1].value !== null ? `L${place(age, value)}` : `M${place(age, value)}h0`;
  });
  const range = low === high ? quantity(low, Unit) : `${quantity(low)} to ${quantity(high, Unit)}`;
  const time = `${span(length)} ago`;
  const text = `${Title} since ${time}: ${range}, at first ${quantity(values[0], Unit)}${values.length < points.length ? say.gaps : ''}`;
  return h(
    'li',
    { class: 'card', key: `${Check} ${Name}` },
    h('div', { class: 'head' }, h('span', null, h('strong', null, short(Title)), Title !== Check && h('span', { class: 'dim' }, ' of ', short(Check))), Value === null ? h('span', { class: 'dim' }, say.noValue) : h('strong', { class: 'value' }, quantity(Value, Unit))),
    h('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': text }, h('path', { d: line.join('') }), Value !== null && h('path', { class: 'now', d: `M${place(0, Value)}h0` })),
    h('div', { class: 'ends', 'aria-hidden': 'true' }, h('span', null, time), h('span', null, range), h('span', null, 'now')),
  );
}
