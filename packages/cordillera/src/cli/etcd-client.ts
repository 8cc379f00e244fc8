import { readFile } from 'node:fs/promises'
import type { AskEtcd } from '@cordillera/backup'
import { CordilleraError } from '@cordillera/base'
import { decode, encode, METHODS, type Method } from '@cordillera/etcd'
import { invalidConfig, messageOf } from '@cordillera/runtime'
import { Client, credentials, Metadata, type ServiceError, status } from '@grpc/grpc-js'

/** The flags of `etcd import` that describe its source. All but `user` name files. */
export type EtcdAccess = Partial<Record<'cacert' | 'cert' | 'key' | 'user' | 'passwordFile', string>>

const CALL_MS = 60_000
const RESPONSE_BYTES_MAX = 128 << 20

/** Connects to another etcd for the time of `use`. Calls reject with coded errors. */
export async function withEtcd<T>(endpoint: string, access: EtcdAccess, use: (ask: AskEtcd) => Promise<T>): Promise<T> {
  const [, scheme, address] = /^(?:(https?):\/\/)?([^/,@\s]+:\d+)\/?$/.exec(endpoint) ?? []
  if (address === undefined) throw invalidConfig('the endpoint must look like HOST:2379 or https://HOST:2379')
  const { user: name, passwordFile } = access
  if ((name === undefined) !== (passwordFile === undefined))
    throw invalidConfig('give --user and --password-file together')
  const password = (await readGiven(passwordFile))?.toString().replace(/\r?\n$/, '') ?? ''
  const client = new Client(address, await credentialsOf(scheme, access), {
    'grpc.max_receive_message_length': RESPONSE_BYTES_MAX,
  })
  const call = <Response>(
    { path, request, response }: Method<unknown, Response>,
    message: object,
    metadata: Metadata,
  ) =>
    new Promise<Response>((resolve, reject) => {
      const done = (error: ServiceError | null, answer?: Response) =>
        error ? reject(toCoded(error, address)) : resolve(answer!)
      const options = { deadline: Date.now() + CALL_MS }
      client.makeUnaryRequest(
        path,
        (sent) => encode(request, sent),
        (bytes) => decode(response, bytes),
        message,
        metadata,
        options,
        done,
      )
    })
  const login = new Metadata()
  const logIn = async () =>
    login.set('token', (await call(METHODS.authenticate, { name, password }, new Metadata())).token)
  const ask = (method: keyof typeof METHODS, message: object) =>
    call<unknown>(METHODS[method], message, login).catch(async (error) => {
      if (name === undefined || error.code !== 'UNAUTHENTICATED') throw error
      // Tokens expire after some minutes.
      await logIn()
      return call<unknown>(METHODS[method], message, login)
    })
  try {
    if (name !== undefined) await logIn()
    return await use(ask as AskEtcd)
  } finally {
    client.close()
  }
}

async function credentialsOf(scheme: string | undefined, { cacert, cert, key }: EtcdAccess) {
  if ((cert === undefined) !== (key === undefined)) throw invalidConfig('give --cert and --key together')
  if (scheme !== 'https' && (cacert ?? cert) === undefined) return credentials.createInsecure()
  if (scheme === 'http') throw invalidConfig('--cacert and --cert need an endpoint with https://')
  const files = await Promise.all([readGiven(cacert), readGiven(key), readGiven(cert)])
  try {
    return credentials.createSsl(...files)
  } catch (cause) {
    throw invalidConfig(`cannot use --cert and --key: ${messageOf(cause)}`, cause)
  }
}

async function readGiven(path: string | undefined): Promise<Buffer | undefined> {
  if (path === undefined) return undefined
  return readFile(path).catch((cause) =>
    Promise.reject(invalidConfig(`cannot read ${path}: ${messageOf(cause)}`, cause)),
  )
}

function toCoded(cause: ServiceError, address: string): CordilleraError {
  const coded = (code: CordilleraError['code'], remedy: string) =>
    new CordilleraError(code, {
      detail: `nothing was imported from ${address}: ${cause.details}`,
      details: { remedy },
      cause,
    })
  switch (cause.code) {
    case status.OUT_OF_RANGE:
      return coded('COMPACTED', 'stop the clients that compact this etcd, and import again')
    case status.RESOURCE_EXHAUSTED:
      return coded('VALUE_TOO_LARGE', 'import again when this etcd has less load')
    // etcd reports a missing user and a wrong password as invalid arguments.
    case status.INVALID_ARGUMENT:
    case status.FAILED_PRECONDITION:
    case status.UNAUTHENTICATED:
    case status.PERMISSION_DENIED:
      return coded('UNAUTHENTICATED', 'check --user and --password-file; the user must be able to read all keys')
    default:
      return coded('UNAVAILABLE', 'check the endpoint, and with TLS also --cacert, --cert and --key')
  }
}
