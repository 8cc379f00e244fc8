import { readdirSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

/**
 * Returns vitest aliases that resolve each workspace package to its sources. The fakes in
 * `@cordillera/NAME/testing` are not built, so only unit tests can import them.
 */
export function sourceAliases() {
  const packagesDir = fileURLToPath(new URL('../../packages/', import.meta.url))
  return readdirSync(packagesDir, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => ({
      find: name === 'cordillera' ? /^cordillera$/ : new RegExp(`^@cordillera/${name}(/testing)?$`),
      replacement: `${packagesDir}${name}/src${name === 'cordillera' ? '' : '$1'}/index.ts`,
    }))
}
