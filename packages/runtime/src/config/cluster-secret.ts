import { readFile } from 'node:fs/promises'
import { invalidConfig, messageOf } from '../errors.js'

/** The secret lives in a file, so it never shows in a process list or the environment. */
export async function readClusterSecret(path: string): Promise<string> {
  const text = await readFile(path, 'utf8').catch((cause) => {
    throw invalidConfig(`cannot read the cluster secret: ${messageOf(cause)}`, cause)
  })
  const secret = text.trim()
  if (secret.length >= SECRET_CHARS_MIN) return secret
  throw invalidConfig(
    `the cluster secret in ${path} has fewer than ${SECRET_CHARS_MIN} characters; create one with "openssl rand -hex 32"`,
  )
}

const SECRET_CHARS_MIN = 16
