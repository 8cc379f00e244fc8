import { X509Certificate } from 'node:crypto'

/** Throws if there is no certificate, or if one is incomplete. */
export function parseCertificates(pem: string): X509Certificate[] {
  const starts = Array.from(pem.matchAll(/-----BEGIN CERTIFICATE-----/g), ({ index }) => index)
  if (starts.length === 0) throw new Error('it contains no certificate in PEM format')
  return starts.map((start, i) => new X509Certificate(pem.slice(start, starts[i + 1])))
}

/** Joins several common names, so that they never equal a single one. */
export function commonName(distinguishedName = ''): string {
  return Array.from(distinguishedName.matchAll(/^CN=(.*)$/gm), (match) => match[1]).join(', ')
}

export function hostsOf({ subjectAltName = '' }: X509Certificate): string[] {
  return Array.from(subjectAltName.matchAll(/(?:DNS|IP Address):([^,]+)/g), (match) => match[1]!)
}

export function expiryMs(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo)
}

export function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return Boolean(certificate.checkIssued(issuer)) && certificate.verify(issuer.publicKey)
}

/** Real chains have a few certificates. The limit ends a cycle of CAs that sign each other. */
const PATH_LENGTH_MAX = 10

/**
 * The certificates from `chain[0]` to a trusted root, or undefined. It finds mistakes in our own
 * files. OpenSSL verifies the certificates of others.
 */
export function pathToRoot(
  chain: readonly X509Certificate[],
  trusted: readonly X509Certificate[],
): X509Certificate[] | undefined {
  // A CA that was extended appears twice with the same key.
  const issuers = [...[...trusted].sort((a, b) => expiryMs(b) - expiryMs(a)), ...chain.slice(1)]
  const path = [chain[0]!]
  while (path.length < PATH_LENGTH_MAX) {
    const issuer = issuers.find((candidate) => isSignedBy(path.at(-1)!, candidate))
    if (issuer === undefined) break
    path.push(issuer)
    if (trusted.includes(issuer) && isSignedBy(issuer, issuer)) return path
  }
  return undefined
}

export const SERVER_AUTH = '1.3.6.1.5.5.7.3.1'
export const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2'
