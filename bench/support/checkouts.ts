import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { bin } from '../../tools/local-cluster.ts'

/** The built package of one checkout. */
export interface Build {
  name: string
  bin: string
  /** For Node.js. */
  runtimeFlags: string[]
}

interface Modules {
  index: typeof import('cordillera')
  keyv: typeof import('cordillera/keyv')
  unstorage: typeof import('cordillera/unstorage')
  'express-session': typeof import('cordillera/express-session')
  'express-rate-limit': typeof import('cordillera/express-rate-limit')
}

export const THIS_BUILD: Build = { name: 'this', bin, runtimeFlags: [] }

/**
 * Parses the checkouts on a command line, and names them 1, 2 and so on. Flags for Node.js may
 * follow a directory in the same argument: `"../old --max-semi-space-size=48"`.
 */
export function otherBuilds(positionals: string[]): Build[] {
  return positionals.map((words, index) => {
    const [checkout, ...runtimeFlags] = words.split(' ')
    const bin = join(resolve(checkout!), 'packages/cordillera/dist/bin.js')
    if (!existsSync(bin)) throw new Error(`${bin} does not exist. Run "npm run build" in that checkout.`)
    return { name: `${index + 1}`, bin, runtimeFlags }
  })
}

export function moduleUrlOf({ bin }: Build, name: keyof Modules): string {
  return new URL(`${name}.js`, pathToFileURL(bin)).href
}

export function importFrom<Name extends keyof Modules>(build: Build, name: Name): Promise<Modules[Name]> {
  return import(moduleUrlOf(build, name))
}
