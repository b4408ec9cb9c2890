// Calls to the node, the token, and the tab's one stream.

// What all parts share. app.js fills in `draw`, `update` and `refuse`.
export const app = {me: null, trouble: '', skew: 0};
export const now = () => Date.now() + app.skew;
export const enc = encodeURIComponent;
// A member that is an array is repeated. The node does not read + as a blank.
export function query(members) {
	const pairs = Object.entries(members).flatMap(([name, all]) => [all].flat().filter(Boolean).map(v => [name, v]));
	return pairs[0] ? `?${new URLSearchParams(pairs)}`.replaceAll('+', '%20') : '';
}

// The token lives in this tab's sessionStorage. A new tab asks the open ones for it.
const tabs = new BroadcastChannel('agent');
export const token = () => sessionStorage.getItem('agent.token');
export function setToken(text, tell) {
	const isSame = text === (token() ?? '');
	sessionStorage.setItem('agent.token', text);
	if (tell) tabs.postMessage(text);
	if (!app.hasData || isSame) app.update();
	else if (text) location.reload();
	else app.refuse();
}
tabs.onmessage = ({data}) => {
	if (data === null) token() && tabs.postMessage(token());
	else if (!data || !token()) setToken(data);
};
tabs.postMessage(null);

export async function call(path, options) {
	const headers = {...options?.headers}, sent = token();
	if (sent) headers.Authorization = `Bearer ${sent}`;
	const answer = await fetch(`v1/${path}`, {cache: 'no-store', ...options, headers});
	const skew = Date.parse(answer.headers.get('Date')) - Date.now();
	app.skew = Math.abs(skew) > 5000 ? skew : 0;
	if (answer.ok) return answer;
	const {detail = answer.statusText} = await answer.json().catch(() => ({}));
	const wait = answer.headers.get('Retry-After');
	const error = Object.assign(Error(detail + (wait ? `. Try again in ${wait} s.` : '')), {status: answer.status});
	if (error.status === 401 && sent === token()) app.refuse(error);
	throw error;
}

export async function send(path, body, method = 'POST', type = 'application/octet-stream', headers = {}) {
	const isJson = body?.constructor === Object;
	const answer = await call(path, {method, body: isJson ? JSON.stringify(body) : body,
		headers: {...headers, 'Content-Type': isJson ? 'application/json' : type}});
	return answer.json().catch(() => ({}));
}

// Gives an earlier answer if it is at most `age` seconds old.
export const answers = new Map();
export function get(path, age = 0) {
	const old = answers.get(path);
	if (Date.now() - old?.at < age * 1000) return old.promise;
	const entry = {at: Date.now()};
	answers.set(path, entry);
	entry.promise = call(path, {signal: AbortSignal.timeout(15000)}).then(a => a.json());
	entry.promise.catch(e => e.status === 403 || (entry.at = 0));
	return entry.promise;
}

// Gives {} for a part that the token may not see, or that the node does not know.
export const maybe = (path, age) => get(path, age).catch(e => {
	if (![400, 403, 404, 502].includes(e.status)) throw e;
	return {};
});

// Gives a list of runs with only the members that say how each went.
export const getSummaries = (path, age) => get(`${path}&summary=true`, age);

// Gives `counts` by state and `failed_jobs`, as the nodes have counted the runs that match the filter.
export const getCounts = (filter, age) => getSummaries(`runs${query({...filter, limit: 1, counts: true})}`, age);

// Gives the newest 40 runs of each of 100 jobs at most, or the runs with these ids, as `lists` by name or id.
export const summarize = async (kind, names, age) =>
	({lists: {}, ...names[0] && await maybe(`run-summaries?${kind}=${names.map(enc)}&limit=40`, age)});

// Keeps the stream of this name and no other. The next update opens a broken one again.
let open;
export function follow(name, read) {
	if (open?.name === name) return;
	open?.abort();
	const mine = open = name && Object.assign(new AbortController(), {name});
	read?.(mine.signal).catch(() => open === mine && (open = null));
}

// Gives the beginning and the end of a text that has more than `most` characters, with `sign` between them.
export const cutMiddle = (text, most, sign = ' [… a part of this long line is left out …] ') =>
	text.length > most ? text.slice(0, most / 2) + sign + text.slice(-most / 2) : text;

// Tells of the whole lines that came, and of the unfinished one behind them. A very long line loses its middle.
export async function lines(path, options, tell) {
	const reader = (await call(path, options)).body.pipeThrough(new TextDecoderStream()).getReader();
	for (let rest = '', part; !(part = await reader.read()).done;) {
		const whole = (rest + part.value).split('\n');
		tell(whole, rest = cutMiddle(whole.pop(), 65536));
	}
}
