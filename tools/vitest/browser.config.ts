import config from './process.config.ts'

/** Tests that drive the console in Chromium, against real nodes. */
export default { ...config, test: { ...config.test, projects: undefined, include: ['test/browser/*.test.ts'] } }
