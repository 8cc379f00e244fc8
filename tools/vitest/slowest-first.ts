import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** The longest files of the slow suites. `npm run test:full` prints the current times. */
const FIRST = [
  'test/upgrade.test.ts',
  'test/packed.test.ts',
  'test/git-url.test.ts',
  'test/directory.test.ts',
  'test/abstract-level-cluster.test.ts',
  'test/many-seeds.test.ts',
  'test/load-splits.test.ts',
  'test/extreme-requests.test.ts',
  'test/system-range.test.ts',
  'test/all-cores.test.ts',
  'test/browser/pages.test.ts',
  'test/browser/tour.test.ts',
  'packages/simulation-tests/src/run-seed.test.ts',
  'packages/simulation-tests/src/scenarios/load-splits.test.ts',
  'packages/simulation-tests/src/scenarios/full-links.test.ts',
]

/**
 * Starts long files first, so that no worker idles at the end. In a fresh clone, vitest knows no
 * times and starts the largest files first, but several long files are small.
 */
export class SlowestFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]) {
    const sorted = await super.sort(files)
    const first = FIRST.flatMap((path) => sorted.filter(({ moduleId }) => moduleId.endsWith(`/${path}`)))
    return [...first, ...sorted.filter((file) => !first.includes(file))]
  }
}
