import { constants, createPrivateKey, type X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createSecureContext, type PeerCertificate, type SecureContext, type SecureContextOptions } from 'node:tls'
import { hasCode, isoTime } from '@cordillera/base'
import { decodeText } from '../config/decode-text.js'
import { invalidConfig, messageOf } from '../errors.js'
import { CLIENT_AUTH, commonName, expiryMs, parseCertificates, pathToRoot, SERVER_AUTH } from './certificates.js'

/** A node needs a `node` certificate. A client needs only `ca.crt`. */
export type TlsRole = 'node' | 'client'

/** The text of `ca.crt`, `tls.crt` and `tls.key`. */
export interface TlsFiles {
  readonly directory: string
  readonly ca: string
  readonly cert: string | undefined
  readonly key: string | undefined
}

/** Files that have passed all checks. */
export interface Credentials {
  readonly files: TlsFiles
  readonly trusted: readonly X509Certificate[]
  /** From our own certificate to its root. Empty without a certificate. */
  readonly path: readonly X509Certificate[]
  readonly options: SecureContextOptions
  readonly context: SecureContext
}

export async function readTlsFiles(directory: string): Promise<TlsFiles> {
  const [ca, cert, key] = await Promise.all(['ca.crt', 'tls.crt', 'tls.key'].map((name) => tryRead(directory, name)))
  if (ca !== undefined) return { directory, ca, cert, key }
  throw invalidConfig(`${join(directory, 'ca.crt')} is missing; create certificates with cordillera cert create`)
}

/** Resolves to undefined if the file does not exist. */
export async function tryRead(directory: string, name: string): Promise<string | undefined> {
  try {
    return decodeText(await readFile(join(directory, name)))
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    const format = hasCode(cause, 'BAD_ENCODING') ? ' in PEM format' : ''
    throw invalidConfig(`cannot read ${join(directory, name)}${format}: ${messageOf(cause)}`, cause)
  }
}

/** Resolves to an empty list if the file does not exist. */
export async function readCertificates(directory: string, name: string): Promise<X509Certificate[]> {
  const pem = await tryRead(directory, name)
  return pem === undefined ? [] : parseFile(directory, name, () => parseCertificates(pem))
}

/** Names the file if `parse` throws. */
export function parseFile<T>(directory: string, name: string, parse: () => T): T {
  try {
    return parse()
  } catch (cause) {
    throw invalidConfig(`cannot use ${join(directory, name)}: ${messageOf(cause)}`, cause)
  }
}

/** Throws `CONFIG_INVALID` with the file, the fault and the remedy. */
export function checkTlsFiles(files: TlsFiles, role: TlsRole, wallMs: number): Credentials {
  const { directory, ca, cert, key } = files
  const trusted = parseFile(directory, 'ca.crt', () => parseCertificates(ca))
  const isAnonymous = role === 'client' && cert === undefined && key === undefined
  const path = isAnonymous ? [] : checkOwnCertificate(files, role, trusted)
  for (const certificate of path) checkDates(certificate, directory, wallMs)
  // Without tickets or a session cache, no session can resume and skip the certificate check.
  const secureOptions = constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION
  const options = { ca, cert, key, secureOptions, minVersion: 'TLSv1.2' } as const
  return { files, trusted, path, options, context: parseFile(directory, '', () => createSecureContext(options)) }
}

function checkOwnCertificate({ directory, cert, key }: TlsFiles, role: TlsRole, trusted: X509Certificate[]) {
  const useNodeDirectory = 'use the directory "node" that cordillera cert create makes'
  if (cert === undefined || key === undefined) {
    const remedy = role === 'node' ? useNodeDirectory : 'copy both tls.crt and tls.key, or neither'
    throw invalidConfig(`${join(directory, cert === undefined ? 'tls.crt' : 'tls.key')} is missing; ${remedy}`)
  }
  const refuse = (fault: string): Error => invalidConfig(`${join(directory, 'tls.crt')} ${fault}`)
  const chain = parseFile(directory, 'tls.crt', () => parseCertificates(cert))
  const own = chain[0]!
  if (!own.checkPrivateKey(parseFile(directory, 'tls.key', () => createPrivateKey(key)))) {
    throw refuse('does not match tls.key; copy both files')
  }
  if (role === 'node') {
    const name = commonName(own.subject)
    if (name !== 'node') throw refuse(`has the common name "${name}" instead of "node"; ${useNodeDirectory}`)
    if ([SERVER_AUTH, CLIENT_AUTH].some((usage) => own.keyUsage?.includes(usage) === false)) {
      throw refuse('must allow both serverAuth and clientAuth; issue it with both extended key usages')
    }
  }
  const path = pathToRoot(chain, trusted)
  if (path === undefined) throw refuse('does not lead to a root CA in ca.crt; copy the whole directory')
  return path
}

function checkDates(certificate: X509Certificate, directory: string, wallMs: number): void {
  const name = `the certificate "${commonName(certificate.subject)}" in ${directory}`
  const fromMs = Date.parse(certificate.validFrom)
  if (wallMs < fromMs) throw invalidConfig(`${name} is not valid before ${isoTime(fromMs)}; check the clock`)
  if (wallMs <= expiryMs(certificate)) return
  const remedy = `replace it with cordillera cert ${certificate.ca ? 'new-ca' : 'renew'}`
  throw invalidConfig(`${name} expired at ${isoTime(expiryMs(certificate))}; ${remedy}`)
}

/** Options for connecting to a node. All nodes may share a certificate, so hosts do not count. */
export function dialOptions({ context }: Credentials) {
  return {
    secureContext: context,
    // By default, NODE_TLS_REJECT_UNAUTHORIZED=0 would turn the check off.
    rejectUnauthorized: true,
    checkServerIdentity: (_host: string, { subject }: PeerCertificate): Error | undefined =>
      subject?.CN === 'node' ? undefined : new Error('the common name is not "node"'),
  }
}
