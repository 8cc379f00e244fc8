import config from './process.config.ts'

const { projects, ...test } = config.test!

/** Process tests that take long, or that measure time. Files run one at a time. */
export default {
  ...config,
  test: { ...test, include: ['test/nightly/*.test.ts'], fileParallelism: false, testTimeout: 600_000 },
}
