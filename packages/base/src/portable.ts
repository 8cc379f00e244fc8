/** The part of this package that the console runs in a browser. It must use nothing of Node.js. */

export * from './duration-limits.js'
export * from './hidden-characters.js'
export * from './key-spelling.js'
export * from './key-syntax.js'
export * from './keyspace-labels.js'
export * from './parse-input.js'
export * from './quantities.js'
export * from './replica-count.js'
export * from './setting-text.js'
export * from './show-decoded.js'
