import { CordilleraError, type Release } from '@cordillera/base'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * The newest protocol that a data directory may contain, and the release that began to write it.
 * It is part of the identity file. All releases must be able to read it, so it never changes.
 */
export type ProtocolMark = Infer<typeof markSchema>
export const markSchema = v.object({ protocol: schema.id, release: v.string() })

/** Throws `DIRECTORY_INVALID` unless the release can read a directory with this mark. */
export function checkMark(mark: ProtocolMark, { name, newest }: Release): void {
  // The layouts of a protocol may change until it is released.
  const isUnfinished = isDevelopment(mark.release) && !isDevelopment(name)
  if (mark.protocol <= newest && !isUnfinished) return
  throw new CordilleraError('DIRECTORY_INVALID', {
    detail: `the data directory was written by ${mark.release}; this is ${name}. Start ${mark.release}, or use an empty directory`,
    details: { ...mark },
  })
}

function isDevelopment(release: string): boolean {
  return release.includes('-dev')
}
