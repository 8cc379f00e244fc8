/** The commands whose figures `RESULTS.md` has. A lead counts only if a second run shows it too. */
export const COMMANDS = [
  'ycsb --only A,C,E,F,transfer,hot-transfer --seconds 3',
  'ycsb --only A,C --seconds 3',
  'ycsb --metering',
  'etcd --via http --ranges 64',
  'etcd --via http --ranges 64',
  'etcd --via grpc --only compare-and-put,put,get',
  'embedded --only put,batch,get,iterate --values random',
  'embedded --only put,get --values random',
  'embedded --only indexed',
  'embedded --only indexed',
  'embedded --only start,memory,disk --entries 1000000',
  'peers',
  'features',
  'ranges --puts-only --ranges 1,32,2000,10000',
  'scale-out --cases put,get,new-keys',
  'failover --kills 10',
]
