import 'reflect-metadata'
import {
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  randomInt,
  webcrypto,
  X509Certificate,
} from 'node:crypto'
import { isIP } from 'node:net'
import { type CertificateName, isoTime } from '@cordillera/base'
import * as x509 from '@peculiar/x509'
import { CLIENT_AUTH, SERVER_AUTH } from './certificates.js'

/** Signs certificates. Only the `cert` commands load this file and its library. */

export interface CertifiedKey {
  readonly certificate: X509Certificate
  readonly key: KeyObject
}

const DAY_MS = 24 * 3_600_000
/** Ten years, because replacing a CA involves every node and client. */
const CA_DAYS = 3_650
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

export async function createCa(): Promise<CertifiedKey> {
  const key = createKey()
  const subject = `CN=Cordillera CA ${isoTime(Date.now()).slice(0, 10)} ${randomBytes(4).toString('hex')}`
  return { key, certificate: await sign({ subject, key, days: CA_DAYS, extensions: caExtensions() }) }
}

/** Returns a certificate that makes everybody who trusts `previous` accept `next` too. */
export function crossSign(next: CertifiedKey, previous: CertifiedKey): Promise<X509Certificate> {
  return sign({ subject: next.certificate.subject, key: next.key, days: CA_DAYS, extensions: caExtensions() }, previous)
}

/** A certificate without hosts is valid only for clients. */
export async function issue(
  ca: CertifiedKey,
  name: CertificateName,
  hosts: readonly string[],
  days: number,
): Promise<CertifiedKey> {
  const key = createKey()
  const names = hosts.map((value) => ({ type: isIP(value) === 0 ? ('dns' as const) : ('ip' as const), value }))
  const extensions = [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension(hosts.length === 0 ? [CLIENT_AUTH] : [SERVER_AUTH, CLIENT_AUTH]),
    ...(hosts.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
  ]
  return { key, certificate: await sign({ subject: `CN=${name}`, key, days, extensions }, ca) }
}

function createKey(): KeyObject {
  return generateKeyPairSync('ec', { namedCurve: ALGORITHM.namedCurve }).privateKey
}

/** There is no limit on the path length, because a CA signs its successor. */
function caExtensions(): x509.Extension[] {
  return [
    new x509.BasicConstraintsExtension(true, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
  ]
}

interface Request {
  readonly subject: string
  readonly key: KeyObject
  readonly days: number
  readonly extensions: readonly x509.Extension[]
}

/** Without `ca`, the certificate signs itself. */
async function sign({ subject, key, days, extensions }: Request, ca?: CertifiedKey): Promise<X509Certificate> {
  const signer = ca?.key ?? key
  const pkcs8 = signer.export({ type: 'pkcs8', format: 'der' })
  const signed = await x509.X509CertificateGenerator.create({
    // OpenSSL rejects some of the library's own serial numbers (PeculiarVentures/x509#105).
    serialNumber: Buffer.of(randomInt(1, 128), ...randomBytes(15)).toString('hex'),
    subject,
    issuer: ca === undefined ? subject : new x509.X509Certificate(ca.certificate.toString()).subjectName,
    // The clocks of other machines may be behind.
    notBefore: new Date(Date.now() - DAY_MS),
    notAfter: new Date(Date.now() + days * DAY_MS),
    publicKey: publicKeyOf(key),
    signingKey: await webcrypto.subtle.importKey('pkcs8', pkcs8, ALGORITHM, false, ['sign']),
    signingAlgorithm: ALGORITHM,
    extensions: [
      ...extensions,
      await x509.SubjectKeyIdentifierExtension.create(publicKeyOf(key)),
      await x509.AuthorityKeyIdentifierExtension.create(publicKeyOf(signer)),
    ],
  })
  return new X509Certificate(signed.toString('pem'))
}

function publicKeyOf(key: KeyObject): x509.PublicKey {
  return new x509.PublicKey(String(createPublicKey(key).export({ type: 'spki', format: 'pem' })))
}
