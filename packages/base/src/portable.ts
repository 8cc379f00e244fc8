/** The part of this package that the console runs in a browser. It must use nothing of Node.js. */

export * from './key-spelling.js'
export * from './key-syntax.js'
export * from './keyspace-labels.js'
export * from './replica-count.js'
export * from './show-decoded.js'
