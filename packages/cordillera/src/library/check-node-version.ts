import { invalidConfig } from '@cordillera/runtime'

/**
 * npm only warns about `engines`, and an older Node.js runs much of the code before it fails. This
 * looks for the newest built-in in use, because Bun and Deno report versions of their own choice.
 */
export function checkNodeVersion(): void {
  if ('getOrInsertComputed' in Map.prototype) return
  throw invalidConfig(`Node.js ${process.versions.node} is too old; install version 26.1 or later`)
}
