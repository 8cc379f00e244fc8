import { createRequire } from 'node:module'
import { pathToFileURL } from 'node:url'

/** The checkout. Tests import this file from `tools/`, but programs run it from `dist/tools/`. */
export const ROOT = new URL('.', pathToFileURL(createRequire(import.meta.url).resolve('#manifest')))

/** Where the build puts a program, such as `tools/sim.ts`. Node.js runs it without a loader. */
export function compiled(source: `${string}.${'ts' | 'cts'}`): URL {
  return new URL(`dist/${source.replace(/ts$/, 'js')}`, ROOT)
}
