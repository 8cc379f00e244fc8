import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'

/** A path that does not exist yet. Its parent is removed after the test. */
export function scratchPath(name = 'db'): string {
  const root = mkdtempSync(join(tmpdir(), 'cordillera-unit-'))
  onTestFinished(() => rmSync(root, { recursive: true, force: true }))
  return join(root, name)
}
