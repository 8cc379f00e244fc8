import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { ROOT } from '../paths.ts'
import { checkRepository } from './package-checks.ts'
import { readRepository } from './repository.ts'

/**
 * `node tools/checks/check-packages.ts [ROOT]` prints each violation of the rules in
 * `package-checks.ts`, and exits with 1 if it finds any.
 */
const repository = readRepository(resolve(process.argv[2] ?? fileURLToPath(ROOT)))
const problems = [...checkRepository(repository)]
for (const { rule, at, detail } of problems) console.log(`${at}  ${rule}: ${detail}`)
console.log(
  `Checked ${repository.packages.length} packages: ${problems.length} problem${problems.length === 1 ? '' : 's'}.`,
)
process.exitCode = problems.length === 0 ? 0 : 1
