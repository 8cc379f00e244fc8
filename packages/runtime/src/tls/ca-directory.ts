import { createPrivateKey, type KeyObject, type X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, rm, stat, writeFile } from 'node:fs/promises'
import { isIPv6, SocketAddress } from 'node:net'
import { join } from 'node:path'
import { EXPIRY_WARNING_MS, isoTime } from '@cordillera/base'
import { invalidConfig, messageOf } from '../errors.js'
import { makeDirectory, syncDirectory } from '../platform/file-system-disk.js'
import { rename } from '../platform/held-by-others.js'
import { type CertifiedKey, createCa, crossSign, issue } from './certificate-authority.js'
import { expiryMs, hostsOf, isSignedBy } from './certificates.js'
import { parseFile, readCertificates, tryRead } from './tls-directory.js'

/**
 * The directory that the `cert` commands maintain. `docs/security.md` lists its files.
 *
 * The current CA is the one that matches `ca.key`. That file is replaced after the CA's
 * certificates and before all others, so `renew` repairs an interrupted command.
 */
interface Ca extends CertifiedKey {
  readonly trusted: readonly X509Certificate[]
  /** The current CA as signed by its predecessor, if it has one. */
  readonly crossSigned: readonly X509Certificate[]
}

export interface IssueOptions {
  /** Defaults to the hosts of the current node certificate. Loopback is always included. */
  readonly host?: readonly string[] | undefined
  readonly days: number
}

const CERTIFIED = ['node', 'admin'] as const
const LOOPBACK = ['localhost', '127.0.0.1', '::1']

export async function createCertificates(directory: string, options: IssueOptions): Promise<void> {
  if (['ca.key', 'ca.crt', 'node/tls.key', 'admin/tls.key'].some((name) => existsSync(join(directory, name)))) {
    throw invalidConfig(`${directory} already has certificates; use cordillera cert renew, or another directory`)
  }
  const created = await createCa()
  const ca = { ...created, trusted: [created.certificate], crossSigned: [] }
  await writeCa(directory, ca)
  await writeCertificates(directory, ca, options.host ?? [], options.days)
}

export async function renewCertificates(directory: string, options: IssueOptions): Promise<void> {
  const ca = await readCa(directory)
  if (expiryMs(ca.certificate) - Date.now() < EXPIRY_WARNING_MS) {
    throw invalidConfig(`the CA is only valid until ${isoTime(expiryMs(ca.certificate))}; use cordillera cert new-ca`)
  }
  await writeCertificates(directory, ca, options.host ?? (await readHosts(directory)), options.days)
}

export async function replaceCa(directory: string, options: IssueOptions): Promise<void> {
  const previous = await readCa(directory)
  if (previous.trusted.length > 1) {
    throw invalidConfig('the last change of CA is not finished; finish it with cordillera cert retire-ca')
  }
  const hosts = options.host ?? (await readHosts(directory))
  const next = await createCa()
  const ca = {
    ...next,
    trusted: [next.certificate, previous.certificate],
    crossSigned: [await crossSign(next, previous)],
  }
  await writeCa(directory, ca)
  await writeCertificates(directory, ca, hosts, options.days)
}

export async function retireCa(directory: string): Promise<void> {
  const { certificate, trusted } = await readCa(directory)
  if (trusted.length === 1) throw invalidConfig(`${directory} has only one CA; run cordillera cert new-ca first`)
  for (const name of CERTIFIED) {
    const [own] = await readCertificates(directory, `${name}/tls.crt`)
    if (own === undefined || isSignedBy(own, certificate)) continue
    throw invalidConfig(`the old CA signed ${name}/tls.crt; run cordillera cert renew, and copy the result first`)
  }
  for (const name of [...CERTIFIED, 'client', '.']) await write(join(directory, name), 'ca.crt', String(certificate))
}

async function readCa(directory: string): Promise<Ca> {
  const pem = await tryRead(directory, 'ca.key')
  if (pem === undefined) {
    throw invalidConfig(`${join(directory, 'ca.key')} is missing; put it back, or name the directory of cert create`)
  }
  const key = parseFile(directory, 'ca.key', () => createPrivateKey(pem))
  if (key.asymmetricKeyDetails?.namedCurve !== 'prime256v1') {
    throw invalidConfig('this CA does not come from cordillera cert create; use the tool that made it')
  }
  const trusted = await readCertificates(directory, 'ca.crt')
  const certificate = trusted.find((one) => one.checkPrivateKey(key))
  if (certificate === undefined) throw invalidConfig(`ca.key does not match ca.crt in ${directory}; use the latest key`)
  const crossSigned = (await readCertificates(directory, 'cross.crt')).filter((one) => one.checkPrivateKey(key))
  return { key, certificate, trusted, crossSigned }
}

async function readHosts(directory: string): Promise<string[]> {
  const [node] = await readCertificates(directory, 'node/tls.crt')
  if (node === undefined) throw invalidConfig(`${directory} has no node/tls.crt; name the hosts with --host`)
  return hostsOf(node)
}

async function writeCa(directory: string, { key, trusted, crossSigned }: Ca): Promise<void> {
  await write(directory, 'ca.crt', trusted.join(''))
  if (crossSigned.length > 0) await write(directory, 'cross.crt', crossSigned.join(''))
  await write(directory, 'ca.key', pemOf(key))
}

async function writeCertificates(directory: string, ca: Ca, hosts: readonly string[], days: number): Promise<void> {
  const normalize = (address: string) =>
    isIPv6(address) ? new SocketAddress({ address, family: 'ipv6' }).address : address
  const allHosts = [...new Set([...hosts, ...LOOPBACK].map(normalize))]
  for (const name of [...CERTIFIED, 'client']) await write(join(directory, name), 'ca.crt', ca.trusted.join(''))
  for (const name of CERTIFIED) {
    const { certificate, key } = await issue(ca, name, name === 'node' ? allHosts : [], days)
    await write(join(directory, name), 'tls.key', pemOf(key))
    await write(join(directory, name), 'tls.crt', [certificate, ...ca.crossSigned].join(''))
  }
}

function pemOf(key: KeyObject): string {
  return String(key.export({ type: 'pkcs8', format: 'pem' }))
}

/** Replaces the file in one step. It keeps its mode, and only the owner may read a new key. */
async function write(directory: string, name: string, text: string): Promise<void> {
  const [path, draft] = [join(directory, name), join(directory, `.${name}.new`)]
  try {
    await makeDirectory(directory, 0o777)
    await rm(draft, { force: true })
    await writeFile(draft, text, { mode: name.endsWith('.key') ? 0o600 : 0o644, flag: 'wx', flush: true })
    if (existsSync(path)) await chmod(draft, (await stat(path)).mode)
    await rename(draft, path)
    await syncDirectory(directory)
  } catch (cause) {
    throw invalidConfig(`cannot write ${path}: ${messageOf(cause)}`, cause)
  }
}
