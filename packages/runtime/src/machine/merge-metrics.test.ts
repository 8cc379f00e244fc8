import { expect, test } from 'vitest'
import { mergeMetrics } from './merge-metrics.js'

test('each family has one header, and a silent process is not ready', () => {
  const ready = '# HELP cordillera_ready Ready\n# TYPE cordillera_ready gauge\n'
  const time = '# HELP time Time\n# TYPE time histogram\n'
  const text = `${ready}cordillera_ready 1\n\n${time}time_bucket{le="1"} 2\ntime_count 3\n`
  expect(mergeMetrics([null, text, text, null], 3)).toBe(`${ready}cordillera_ready{process="1"} 1
cordillera_ready{process="2"} 1
cordillera_ready{process="0"} 0
${time}time_bucket{process="1",le="1"} 2
time_count{process="1"} 3
time_bucket{process="2",le="1"} 2
time_count{process="2"} 3
`)
})
