export { hashToken } from './access/token-secrets.js'
export { AllowedHosts, crossSiteRefusal } from './connections/cross-site.js'
export { HttpServer } from './http-server.js'
export { problemOf, sendProblem } from './problem.js'
