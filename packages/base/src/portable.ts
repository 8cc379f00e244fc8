/** The part of this package that the console runs in a browser. It must use nothing of Node.js. */

export { PAUSE_BOUNDS_MS, TTL_MS_MAX } from './duration-limits.js'
export { replaceHidden } from './hidden-characters.js'
export { showKey } from './key-spelling.js'
export { KEY_SYNTAX_RULES, type KeySyntax, tryReadKey } from './key-syntax.js'
export { isSystem, knownKeyspaces, showKeyspace, spanLabel, tryLocate } from './keyspace-labels.js'
export { readField } from './parse-input.js'
export { BYTE_UNITS, duration, size, TIME_UNITS, type Units } from './quantities.js'
export { whyNotReplicaCount } from './replica-count.js'
export { formatSetting, settingParser } from './setting-text.js'
export { needsWholeParts, tryShowMsgpack, tryShowTuple } from './show-decoded.js'
export { CONSOLE_PLAN_TIMEOUT_MS, CONSOLE_TIMEOUT_MS } from './timeouts/administration.js'
