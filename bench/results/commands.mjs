/** The commands whose figures the documents cite, most important first. */
export const COMMANDS = [
  'etcd --via client,http',
  'etcd --via grpc',
  'embedded --only put,batch,get,iterate --values random',
  'embedded --only start,memory,disk --entries 1000000',
  'failover --kills 10',
  'latency --calls 15',
  'scale',
  'ranges',
  'grow --stores node --millions 0.5,2 --rest 20',
]
