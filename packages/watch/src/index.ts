/** The change feed of a node, and its counterpart in a client. See the README. */

export { RemoteChangeFeed } from './clients/remote-change-feed.js'
export { WatchCursor } from './cursors/watch-cursor.js'
export { WATCHES_PER_CLIENT_MAX } from './messages/watch-rpcs.js'
export { WatchService } from './watch-service.js'
