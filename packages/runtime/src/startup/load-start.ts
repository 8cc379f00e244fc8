/** A standalone node needs none of the code that starts a server. */
export const loadStartNode = async () => (await import('./start.js')).startNode
