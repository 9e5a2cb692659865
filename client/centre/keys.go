package centre

import (
	"slices"
	"strings"
)

// Key describes one of the keys that Java Seata reads from a configuration centre, and its effect in Qiao.
type Key struct {
	// Name is the key. A part in angle brackets, such as <group>, is a placeholder for a name that the user chooses. A
	// Name that ends in a dot stands for all keys with that prefix.
	Name string
	// Client describes the setting that the key controls in a Go client, and Server names the setting of Qiao's server.
	// Each is empty if the key has no effect there.
	Client, Server string
	// AtOnce is true if a change takes effect in a running client. For servers, package server/config has this
	// information.
	AtOnce bool
	// Why explains why Qiao ignores the key, if it does.
	Why string
}

// These values of Key.Why are shared by several keys.
const (
	whyJavaOnly    = "the Go client has no such part"
	whyStore       = "each server's own file says where it keeps transactions, with passwords in files of their own"
	whyPerDatabase = "set it for each database, in datasource.Config"
	whyNetty       = "the connections have no threads to configure"
	whyRetries     = "requests are repeated until transport.rpcTmRequestTimeout or rpcRmRequestTimeout is over"
)

// Keys returns the table of Seata's keys, in the order of Seata's own list (script/config-center/config.txt).
func Keys() []Key {
	return []Key{
		{Name: "service.vgroupMapping.<group>", Client: "the cluster whose nodes the client uses", AtOnce: true},
		{Name: "service.<cluster>.grouplist", Client: "those nodes, unless Config.Resolver is a registry", AtOnce: true},
		{Name: "service.disableGlobalTransaction", Why: "leave the call of tm.Run out, or refuse in a tm.Guard: what runs without a transaction cannot be rolled back"},
		{Name: "client.tm.defaultGlobalTransactionTimeout", Client: "Config.TM.Timeout", AtOnce: true},
		{Name: "client.tm.commitRetryCount", Why: whyRetries},
		{Name: "client.tm.rollbackRetryCount", Why: whyRetries},
		{Name: "client.tm.degradeCheck", Why: "Config.TM.DegradeCheck is a decision of the program: transactions that run degraded are not atomic"},
		{Name: "client.tm.degradeCheckAllowTimes", Why: "see client.tm.degradeCheck"},
		{Name: "client.tm.degradeCheckPeriod", Why: "see client.tm.degradeCheck"},
		{Name: "client.tm.interceptorOrder", Why: whyJavaOnly},
		{Name: "client.rm.lock.", Why: whyPerDatabase + ": LockWait, HoldWait and LockPoll"},
		{Name: "client.rm.", Why: whyJavaOnly},
		{Name: "client.undo.", Why: whyPerDatabase + ": UndoCompressor and UndoThreshold"},
		{Name: "client.metadataMaxAgeMs", Why: "every node of a cluster takes requests, whoever leads"},
		{Name: "tcc.", Why: "options of package rm/tcc/fence"},

		{Name: "transport.rpcTmRequestTimeout", Client: "Config.TMTimeout", AtOnce: true},
		{Name: "transport.rpcRmRequestTimeout", Client: "Config.RMTimeout", AtOnce: true},
		{Name: "transport.serialization", Client: "Config.Codec"},
		{Name: "transport.compressor", Client: "Config.Compressor"},
		{Name: "transport.rpcTcRequestTimeout", Server: "answer-timeout"},
		{Name: "transport.heartbeat", Server: "read-idle-timeout"},
		{Name: "transport.enableTcServerBatchSendResponse", Server: "batch-responses"},
		{Name: "transport.shutdown.wait", Server: "registry.leave-wait"},
		{Name: "transport.enableTmClientBatchSendRequest", Why: "waiting requests always leave together"},
		{Name: "transport.enableRmClientBatchSendRequest", Why: "waiting requests always leave together"},
		{Name: "transport.threadFactory.", Why: whyNetty},
		{Name: "transport.type", Why: whyNetty},
		{Name: "transport.server", Why: whyNetty},
		{Name: "transport.protocol", Why: "the server tells Seata's protocol over TCP and over gRPC apart by itself"},

		{Name: "server.undo.logSaveDays", Server: "undo.save-days"},
		{Name: "server.undo.logDeletePeriod", Server: "undo.delete-period"},
		{Name: "server.xaerNotaRetryTimeout", Server: "xa-not-found-grace"},
		{Name: "server.enableParallelHandleBranch", Server: "parallel-branches"},
		{Name: "server.enableParallelRequestHandle", Why: "requests are always handled in parallel"},
		{Name: "server.recovery.", Why: "rounds of phase two follow retry-after and retry-max"},
		{Name: "server.maxCommitRetryTimeout", Why: "a decided transaction is carried out, however long that takes"},
		{Name: "server.maxRollbackRetryTimeout", Why: "as server.maxCommitRetryTimeout"},
		{Name: "server.rollbackRetryTimeoutUnlockEnable", Why: "rows stay locked until they are restored"},
		{Name: "server.applicationDataLimit", Why: "64,000 bytes, as in Seata, for every server"},
		{Name: "server.applicationDataLimitCheck", Why: "the limit always holds"},
		{Name: "server.distributedLockExpireTime", Why: "servers share work by store.db.node-lease"},
		{Name: "server.session.", Why: "nothing waits for the removal of a branch"},
		{Name: "server.raft.", Why: "cluster.nodes, in each server's own file"},
		{Name: "server.port", Why: "each server's own file says where it listens"},
		{Name: "server.service-port", Why: "each server's own file says where it listens"},
		{Name: "store.", Why: whyStore},
		{Name: "log.exceptionRate", Why: "the log shows all errors, not one of so many"},
		{Name: "metrics.", Why: "metrics are always at /metrics"},
	}
}

// Find returns the entry of Keys whose Name equals key in any spelling (see Plain). It returns a zero Key if there is
// none.
func Find(key string) Key {
	all := Keys()
	if i := slices.IndexFunc(all, func(k Key) bool { return Plain(k.Name) == Plain(key) }); i >= 0 {
		return all[i]
	}
	return Key{}
}

// ForClient reports whether key may control a setting of a Go client.
func ForClient(key string) bool {
	return strings.HasPrefix(Plain(key), "service.") || Find(key).Client != ""
}

// Plain normalizes the spelling of a key, so that keys can be compared. For example, both seata.service.vgroup-mapping
// and service.vgroupMapping become service.vgroupmapping.
func Plain(key string) string {
	key = strings.TrimPrefix(strings.ToLower(key), "seata.")
	return strings.NewReplacer("-", "", "_", "").Replace(key)
}
