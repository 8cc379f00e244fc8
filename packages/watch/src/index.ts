/** The change feed of a node, and its counterpart in a client. See the README. */
export { NodeWatches } from './node-watches.js'
export { RemoteFeed } from './remote-feed.js'
export { WATCHES_PER_CLIENT_MAX } from './watch-calls.js'
export { WatchCursor } from './watch-cursor.js'
