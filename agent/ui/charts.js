// Only marks stretch with their box: no text is ever scaled.
import {h} from './dom.js';

export const percent = x => `${(100 * Math.min(1, Math.max(0, x || 0))).toFixed(2)}%`;
export const mark = (kind, width, left = 0) => h('i', {class: kind,
	css: {left: percent(left), width: percent(width)}});
export const meter = (share, kind) => h('.meter', {class: kind}, mark('', share));
export const axis = labels => h('.axis', labels.map(text => h('span', text)));
export const hours = (from, step = 6) => axis([0, 1, 2, 3, 4].map(i =>
	new Date(+new Date(from) + i * step * 36e5).toTimeString().slice(0, 5)));

// The figures of a picture, for screen readers.
export const spoken = (name, rows) => h('.spoken', h('table', h('caption', name), rows.map(
	([head, ...cells]) => h('tr', h('th', {scope: 'row'}, head), cells.map(c => h('td', c))))));

// Each bar is { key, value, bad, to, name }. Keyboards reach the same runs by the list.
export function bars(all, places, kind) {
	const top = Math.max(...all.map(bar => bar.value));
	return h('.bars', {class: kind, css: {'--n': places}}, all.map(({key, value, bad, to, name}) =>
		h('a', {key, href: `#/${to}`, title: name, tabindex: -1},
			value && h('i', {css: {height: percent(value / top)}}),
			bad && h('i.bad', {css: {height: percent(bad / top)}}))));
}

export const picture = (height, ...paths) => h('svg.picture', {viewBox: `0 0 100 ${height}`, height,
	preserveAspectRatio: 'none', 'aria-hidden': 'true'}, paths);

// Points are [x from 0 to 1, value]; so are those of the limit.
export function curve(points, limit, kind, height = 60) {
	const top = Math.max(1e-9, ...[...points, ...limit].map(p => p[1]));
	const path = all => all.map(([x, y], i) =>
		`${i ? 'L' : 'M'}${(x * 100).toFixed(2)} ${(height - y / top * (height - 2)).toFixed(1)}`).join('');
	return h('.curve', {class: kind}, picture(height, points.length > 0 && [
		h('path.area', {d: `${path(points)}V${height}H${points[0][0] * 100}z`}),
		h('path', {d: path(points)})], h('path.limit', {d: path(limit)})));
}
