import { Buffer } from 'node:buffer'
import { type IncomingMessage, type ServerResponse, STATUS_CODES } from 'node:http'
import { EtcdError, KeyValue, malformed, parseRequests, Status, toJson } from '@cordillera/etcd'
import { checkReadiness, collectBody, discardBody, headRefusal, NO_STORE, splitTarget } from '@cordillera/server'
import {
  type CallHead,
  type EtcdDeps,
  type EtcdRoute,
  EtcdServerCall,
  parseTimeout,
  REQUEST_BYTES_MAX,
  refusalOf,
} from './etcd-server-call.js'
import { ETCD_VERSION } from './etcd-services.js'

const HEADERS = { 'Content-Type': 'application/json', 'X-Content-Type-Options': 'nosniff', 'Cache-Control': NO_STORE }
/** Fits the largest request in base64. */
const BODY_LIMIT = { bytesMax: 1.5 * REQUEST_BYTES_MAX, code: 'VALUE_TOO_LARGE' } as const
const VERSIONS = { etcdserver: ETCD_VERSION, etcdcluster: ETCD_VERSION.replace(/\d+$/, '0') }
/** Older clients put the methods for leases under `kv/`. */
const METHOD_PATH = /^\/v3(?:beta)?\/(?:kv\/(?=lease\/))?([a-z].*)$/

const HTTP_STATUSES: Readonly<Record<Status, number>> = {
  [Status.INVALID_ARGUMENT]: 400,
  [Status.DEADLINE_EXCEEDED]: 408,
  [Status.NOT_FOUND]: 404,
  [Status.PERMISSION_DENIED]: 403,
  [Status.RESOURCE_EXHAUSTED]: 429,
  [Status.FAILED_PRECONDITION]: 400,
  [Status.OUT_OF_RANGE]: 400,
  [Status.UNIMPLEMENTED]: 501,
  [Status.INTERNAL]: 500,
  [Status.UNAVAILABLE]: 503,
  [Status.UNAUTHENTICATED]: 401,
}

/** Answers an HTTP/1.1 request on the etcd port, in the formats of etcd 3.5. */
export function serveJson(deps: EtcdDeps, req: IncomingMessage, res: ServerResponse): void {
  const { socket, method } = req
  const headers = req.headers as Record<string, string | undefined>
  const { path } = splitTarget(req.url ?? '')
  let route: EtcdRoute | undefined
  try {
    const refusal = headRefusal(req, deps.hosts)
    if (refusal !== undefined) throw refusal
    // curl asks before it sends a large body.
    if (headers.expect !== undefined && req.httpVersionMinor > 0) {
      if (headers.expect.toLowerCase() !== '100-continue') throw malformed('Expect must be 100-continue')
      res.writeContinue()
    }
    if (path === '/version') sendJson(res, 200, VERSIONS)
    else if (path === '/health') {
      const reason = checkReadiness(deps, socket.remoteAddress ?? '', false) ?? ''
      sendJson(res, reason === '' ? 200 : 503, { health: String(reason === ''), reason })
    } else {
      const jsonPath = METHOD_PATH.exec(path)?.[1]
      if (jsonPath === undefined || method !== 'POST') throw new EtcdError(Status.NOT_FOUND, NO_SUCH_PATH)
      route = deps.findRoute(jsonPath, socket)
      const timeoutMs = parseTimeout(headers['grpc-timeout'])
      const requiresLeader = headers['grpc-metadata-hasleader'] === 'true'
      startCall(deps, route, { socket, token: headers.authorization, timeoutMs, requiresLeader }, res)
    }
  } catch (failure) {
    sendError(res, refusalOf(failure, route, deps), route)
  }
}

const NO_SUCH_PATH = 'cordillera: the etcd port serves POST /v3/..., /version and /health; the rest is on the HTTP port'

/** A stream has all its requests in the body, and gets one line for each response. */
function startCall(deps: EtcdDeps, route: EtcdRoute, head: CallHead, res: ServerResponse): void {
  const call = new EtcdServerCall(deps, route, head, {
    expansion: 4,
    encode(response) {
      const result = toJson(route.response, response)
      const bytes = Buffer.from(`${JSON.stringify(route.isStream ? { result } : result)}\n`)
      if (!res.headersSent)
        res.writeHead(200, route.isStream ? HEADERS : { 'Content-Length': bytes.length, ...HEADERS })
      return bytes
    },
    encodePage(kvs, restBytes, head) {
      if (head) res.writeHead(200, HEADERS)
      const start = head ? `${JSON.stringify(toJson(route.response, head)).slice(0, -1)},"kvs":[` : ','
      const entries = kvs.map((kv) => JSON.stringify(toJson(KeyValue, kv))).join()
      return Buffer.from(start + entries + (restBytes === 0 ? ']}\n' : ''))
    },
    write: (chunk, onWritten) => res.write(chunk, onWritten),
    finish: (error) => (error === undefined ? res.end() : sendError(res, error, route)),
  })
  res.once('close', () => call.onClosed())
  collectBody(res.req, call.requests, BODY_LIMIT, call.deadlineMs, (error, body) => {
    if (error !== undefined) return call.end(error)
    void call.receive(body.length, (count) => {
      const requests = parseRequests(route.request, body, count)
      if (requests.length > 1 && !route.isStream) throw malformed('this method takes one request')
      if (requests.length === 0 && route.isStream) throw malformed('the request is missing')
      return requests.length === 0 ? [route.request.empty] : requests
    })
    call.onHalfClose()
  })
}

function sendError(res: ServerResponse, { code, message }: EtcdError, route: EtcdRoute | undefined): void {
  // A list has begun with status 200. Only a broken connection tells the client that it failed.
  if (res.headersSent && !route?.isStream) {
    res.destroy()
    return
  }
  const status = HTTP_STATUSES[code]
  if (code === Status.DEADLINE_EXCEEDED) res.shouldKeepAlive = false
  // A stream can no longer send `EtcdConnection: close`, and a stopping node must not wait for it.
  if (res.headersSent) res.once('finish', () => res.req.socket.destroySoon())
  const inStream = { grpc_code: code, http_code: status, message, http_status: STATUS_CODES[status] }
  sendJson(res, status, route?.isStream ? { error: inStream } : { error: message, code, message })
}

function sendJson(res: ServerResponse, status: number, body: object): void {
  discardBody(res.req)
  if (!res.headersSent) res.writeHead(status, HEADERS)
  res.end(`${JSON.stringify(body)}\n`)
}
