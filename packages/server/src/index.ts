export { hashToken } from './access/token-secrets.js'
export { isConsoleVisit } from './console-files.js'
export { HttpServer } from './http-server.js'
export type { ServedNode } from './served-node.js'
