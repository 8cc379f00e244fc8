// Node.js prints this name when it cannot find the package. A `throw` would come too late, because
// `import { open }` fails on the missing export before any code runs.
// @ts-expect-error
import 'cordillera, because it was installed without its build. Remove it, and install its git URL with npm or pnpm, without --ignore-scripts.'
