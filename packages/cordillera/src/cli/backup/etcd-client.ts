import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import { isIP } from 'node:net'
import { unescape as percentDecode } from 'node:querystring'
import { connect as connectTls, createSecureContext } from 'node:tls'
import type { CallEtcd } from '@cordillera/backup'
import { CordilleraError } from '@cordillera/base'
import { decode, EtcdError, encodeFrame, GrpcFrameReader, METHODS, type Method, Status } from '@cordillera/etcd'
import { invalidConfig, messageOf, readSettingsFile } from '@cordillera/runtime'

/** The flags of `etcd import` that describe its source. All but `user` name files. */
export type EtcdAccess = Partial<Record<'cacert' | 'cert' | 'key' | 'user' | 'passwordFile', string>>

/** Generous, because etcd counts all remaining keys for each page of a large database. */
const CALL_MS = 60_000
const HEADERS = { ':method': 'POST', 'content-type': 'application/grpc', te: 'trailers' }
/** Pages aim at 8 MiB, but their size is a guess from the last one, and values can grow. */
const RESPONSE_BYTES_MAX = 128 << 20

/** Connects to another etcd for the time of `use`. Calls reject with coded errors. */
export async function withEtcd<T>(
  endpoint: string,
  access: EtcdAccess,
  use: (callEtcd: CallEtcd) => Promise<T>,
): Promise<T> {
  const [, scheme, address, host = '', port] = /^(?:(https?):\/\/)?(\[?([^/,@\s\]]+)\]?:(\d+))\/?$/.exec(endpoint) ?? []
  if (address === undefined) throw invalidConfig('the endpoint must look like HOST:2379 or https://HOST:2379')
  const { user: name, passwordFile } = access
  if ((name === undefined) !== (passwordFile === undefined))
    throw invalidConfig('give --user and --password-file together')
  const password = (await readGiven(passwordFile))?.replace(/\r?\n$/, '') ?? ''
  const secureContext = await secureContextOf(scheme, access)
  // node:http2 would send an IP address as the server's name, which TLS forbids.
  const target = { host, port: Number(port), servername: isIP(host) ? '' : host, ALPNProtocols: ['h2'] }
  const options = secureContext && { createConnection: () => connectTls({ secureContext, ...target }) }
  let session: ClientHttp2Session | undefined
  let token: string | undefined
  const call = async <Response>(method: Method<unknown, Response>, message: object, token?: string) => {
    try {
      // A proxy may end a connection between calls. The calls report the connection's errors.
      if (session === undefined || session.closed || session.destroyed)
        session = connect(`${secureContext ? 'https' : 'http'}://${address}`, options).on('error', () => {})
      return decode(method.response, await callOnce(session, method, message, token))
    } catch (error) {
      throw toCoded(error, address)
    }
  }
  const logIn = async (): Promise<void> => {
    token = (await call(METHODS.authenticate, { name, password })).token
  }
  const callEtcd = (method: keyof typeof METHODS, message: object) =>
    call<unknown>(METHODS[method], message, token).catch(async (error) => {
      if (name === undefined || error.code !== 'UNAUTHENTICATED') throw error
      // Tokens expire after some minutes.
      await logIn()
      return call<unknown>(METHODS[method], message, token)
    })
  try {
    if (name !== undefined) await logIn()
    return await use(callEtcd as CallEtcd)
  } finally {
    session?.destroy()
  }
}

/** Makes a unary gRPC call. Rejects with an `EtcdError`, or with the error of the connection. */
async function callOnce(session: ClientHttp2Session, method: Method, message: object, token: string | undefined) {
  const stream = session.request({ ':path': method.path, token, ...HEADERS }, { signal: AbortSignal.timeout(CALL_MS) })
  const headers: IncomingHttpHeaders = {}
  for (const event of ['response', 'trailers']) stream.on(event, (more) => Object.assign(headers, more))
  let answer: Buffer | undefined
  const reader = new GrpcFrameReader(RESPONSE_BYTES_MAX, { onMessage: (bytes) => (answer = bytes) })
  for await (const chunk of stream.end(encodeFrame(method.request, message))) {
    if (headers['content-type']?.startsWith(HEADERS['content-type'])) reader.push(chunk)
  }
  const { 'grpc-status': status, 'grpc-message': text } = headers
  if (status === '0' && answer !== undefined) return answer
  throw new EtcdError(Number(status) as Status, percentDecode(String(text || 'it sent no complete gRPC answer')))
}

async function secureContextOf(scheme: string | undefined, { cacert, cert, key }: EtcdAccess) {
  if ((cert === undefined) !== (key === undefined)) throw invalidConfig('give --cert and --key together')
  if (scheme !== 'https' && (cacert ?? cert) === undefined) return undefined
  if (scheme === 'http') throw invalidConfig('--cacert and --cert need an endpoint with https://')
  const files = await Promise.all([readGiven(cacert), readGiven(key), readGiven(cert)])
  try {
    return createSecureContext({ ca: files[0], key: files[1], cert: files[2] })
  } catch (cause) {
    throw invalidConfig(`cannot use --cert and --key: ${messageOf(cause)}`, cause)
  }
}

async function readGiven(path: string | undefined): Promise<string | undefined> {
  if (path === undefined) return undefined
  return Promise.try(readSettingsFile, path).catch((cause) =>
    Promise.reject(invalidConfig(`cannot read ${path}: ${messageOf(cause)}`, cause)),
  )
}

function toCoded(cause: unknown, address: string): CordilleraError {
  const coded = (code: CordilleraError['code'], remedy: string) =>
    new CordilleraError(code, {
      detail: `nothing was imported from ${address}: ${messageOf(cause)}`,
      details: { remedy },
      cause,
    })
  switch (cause instanceof EtcdError && cause.code) {
    case Status.OUT_OF_RANGE:
      return coded('COMPACTED', 'stop the clients that compact this etcd, and import again')
    case Status.RESOURCE_EXHAUSTED:
      return coded('VALUE_TOO_LARGE', 'import again when this etcd has less load')
    // etcd reports a missing user and a wrong password as invalid arguments.
    case Status.INVALID_ARGUMENT:
    case Status.FAILED_PRECONDITION:
    case Status.UNAUTHENTICATED:
    case Status.PERMISSION_DENIED:
      return coded('UNAUTHENTICATED', 'check --user and --password-file; the user must be able to read all keys')
    default:
      return coded('UNAVAILABLE', 'check the endpoint, and with TLS also --cacert, --cert and --key')
  }
}
