// Qiao's own phrases in hazards, refusals and warnings, in Chinese. They work like those of reasons.js, and precede them.
// translated_test.go finds the texts in the source that are missing here.

/** @type {Record<string, string>} */
export const causes = {
  // Mismatches between a receipt and the branches.
  "orphan-branch: ": "孤儿分支：",
  "lost-branch: ": "分支丢失：",
  "no successful reply accounts for {type} branch {id} of {Client} on ":
    "没有任何成功的应答对应 {Client} 的 {type} 分支 {id}，其资源是 ",
  "a reply was taken for a success, but its handler failed after it had begun: that of ":
    "某个应答被当作成功，但其处理器在应答开始后失败了，该处理器属于 ",
  ", in table {first} and {second} and ": "，涉及表 {first}、{second}、",
  ", in table {first} and ": "，涉及表 {first}、",
  ", in table ": "，涉及表 ",
  ", behind the call ": "，来自调用 ",
  ": its caller had hung up or timed out": "：它的调用方已断开连接或已超时",
  ": a call had failed without a receipt, and no successful one was running": "：某个调用失败且没有回执，当时也没有成功的调用在运行",
  "a handler of {Client} has a branch for a caller that had given up, and the transaction has committed":
    "{Client} 的某个处理器为已放弃的调用方注册了分支，而事务已经提交",
  "a handler has written for a caller that had given up, and the coordinator could not be told: ":
    "某个处理器为已放弃的调用方做了写入，且未能通知协调器：",
  "committed without XA branch {id} of {Client} on {Resource}, which had failed": "事务已提交，但不含 {Client} 在 {Resource} 上已失败的 XA 分支 {id}",
  " (orphans in all: {n})": "（孤儿分支共 {n} 个）",
  "the receipt is unreadable or belongs to another transaction, so no branch is accounted for":
    "回执无法读取或属于另一个事务，因此所有分支都没有对应的应答",
  "the coordinator's store has only {have} of the {all} branches that one function or handler registered":
    "某个函数或处理器注册了 {all} 个分支，协调器的存储中只有 {have} 个",
  "the coordinator's store has the branches of only {have} of the {all} calls that the receipt sums up":
    "回执汇总了 {all} 个调用，协调器的存储中只有其中 {have} 个的分支",
  "the {n} calls that the receipt sums up differ from the {working} that have work to commit; they are too many to name the branch":
    "回执汇总的 {n} 个调用与有工作要提交的 {working} 个调用不一致；调用太多，无法指出具体分支",
  "the coordinator has committed the transaction without comparing its receipt": "协调器没有比对回执就提交了事务",
  "the transaction (business key {Key}) has committed, but {Resource} has lost its branch {id} since it acknowledged phase one":
    "事务（业务键 {Key}）已提交，但 {Resource} 在确认一阶段之后丢失了分支 {id}",

  // Work that comes too late.
  "a handler of {Client} has failed after its reply began, and after the transaction had committed":
    "{Client} 的某个处理器在应答开始、且事务已提交之后失败了",
  "a handler has failed after its reply began, and the coordinator could not be told: ": "某个处理器在应答开始后失败，且未能通知协调器：",
  "a new {type} branch of {Client} on {Resource} was refused, because the transaction had committed":
    "{Client} 在 {Resource} 上的新 {type} 分支被拒绝，因为事务已经提交",
  " (harmless only if the application got no error: then it was a delayed copy of a request)":
    "（只有应用没有收到错误时才无害：此时它只是某个请求迟到的副本）",
  "a statement on table {Table} of {Resource} has answered from a row that may be undecided, because ":
    "{Resource} 中表 {Table} 上的某条语句，其结果来自可能尚未决议的行，因为",
  "a statement on {resource}": "{resource} 上的一条语句",
  "a local transaction on {resource}": "{resource} 上的一个本地事务",
  "an XA branch on {resource}": "{resource} 上的一个 XA 分支",
  "action {name} was still running when the function or handler returned": "函数或处理器返回时，动作 {name} 仍在运行",
  "action {name} was refused, because the commit had been requested": "动作 {name} 被拒绝，因为已经请求提交",
  "the call {Call} was still running when the function or handler returned": "函数或处理器返回时，调用 {Call} 仍在运行",
  " was still running when the function or handler returned": "在函数或处理器返回时仍在运行",
  " was refused, because the commit had been requested": "被拒绝，因为已经请求提交",
  ": wait for it, or start it with tm.Go": "：请等待它结束，或用 tm.Go 启动它",
  ": wait for it, cancel its context, or start it with tm.Go": "：请等待它结束、取消它的 context，或用 tm.Go 启动它",
  "tm.Go was called after the function or handler had returned": "函数或处理器返回之后才调用了 tm.Go",
  "a function of tm.Go failed: ": "tm.Go 的某个函数失败：",
  "it called runtime.Goexit": "它调用了 runtime.Goexit",

  // Calls and their replies.
  "a write was refused, because the caller had timed out and may have repeated the call": "一次写入被拒绝，因为调用方已经超时，可能已重复该调用",
  "the call {Call} has succeeded without a receipt": "调用 {Call} 成功了，但没有回执",
  "the call {Call} has a success status, but its handler threw {Exception}": "调用 {Call} 的状态为成功，但其处理器抛出了 {Exception}",
  "in a retry, the call {Call} has succeeded without doing any work, so its reply may be a stored one of the attempt that was rolled back":
    "重试时，调用 {Call} 没有做任何工作就成功了，它的应答可能是已回滚的那次尝试留下的",
  ": if that service keeps its idempotency records outside of its database, move them there, or give each attempt a new key":
    "：如果该服务把幂等记录保存在其数据库之外，请把它们移入数据库，或为每次尝试使用新的键",
  " answered 202 Accepted before it had done any work": " 还没有做任何工作就应答了 202",
  "a call has {header}, but has lost ": "某个调用带有 {header}，却丢失了 ",
  "the reply has no receipt, so the service may have worked outside of the transaction": "应答中没有回执，该服务可能在事务之外做了工作",
  "the service failed after it had begun its reply": "该服务在应答开始后失败",

  // Rows and databases.
  "its wait has run out: ": "等待已超时：",
  "its rows keep being rolled back": "这些行不断被回滚",
  "the statement cannot run again, and its rows may have been rolled back meanwhile": "该语句无法重新执行，而它的行在此期间可能已被回滚",
  ": held by {xid}: ": "，持有者是 {xid}：",
  "global lock conflict": "全局锁冲突",
  "row {Row} of {resource} is locked by global transaction {xid}, branch ":
    "{resource} 的行 {Row} 已被全局事务 {xid} 锁定，分支是 ",
  "row {Row} of {resource} is reserved by global transaction {xid}": "{resource} 的行 {Row} 已被全局事务 {xid} 预留",
  "row {Row} of {resource} is locked (": "{resource} 的行 {Row} 已被锁定 (",
  "; retry, as tm.Options.Retries does, or see qiao tx show for the holder":
    "；请重试（`tm.Options.Retries` 会这样做），或用 `qiao tx show` 查看持有者",
  "; to avoid deadlocks, change rows in the same order everywhere": "；要避免死锁，请在所有地方按相同的顺序修改行",
  "; see qiao tx show {xid}": "；请查看 `qiao tx show {xid}`",
  "the rollback of branch {id} on {Resource} found rows already as they were before it, so another writer's change may be lost: ":
    "{Resource} 上的分支 {id} 回滚时，发现有些行已经是修改之前的值，其他写入方的修改可能丢失：",
  "another server has taken over a database, and may lack the work of these transactions: ":
    "另一台服务器接管了某个数据库，它可能缺少以下事务的工作：",
  " and {second} are one database, and their row locks conflict only from now on":
    " 与 {second} 是同一个数据库，它们的行锁从现在起才会互斥",
  " and {second} both use the table {table}, and their row locks conflict only from now on; ":
    " 与 {second} 都使用表 {table}，它们的行锁从现在起才会互斥；",
  "unless they have the same undo_log, keep their names, and use that table through one of them":
    "除非它们使用同一张 undo_log，否则请保留各自的名称，并只通过其中一个使用这张表",
  " and {second} are independent coordinators, which do not see each other's row locks": " 与 {second} 是相互独立的协调器，看不到彼此的行锁",
  "XA branch {id} of {Client} on {resource} was not prepared":
    "{Client} 在 {resource} 上的 XA 分支 {id} 未能完成准备",
  ", but the commit was already decided: redo its work, then retry to commit the other branches":
    "，但已经决议提交：请重做它的工作，再重试以提交其他分支",

  // Why the SDK has rolled back.
  " is rolled back: ": " 已回滚：",
  "a participant allows only rollback: ": "某个参与者只允许回滚：",
  ": it lasted more than {age}": "：持续时间超过了 {age}",
  "the global transaction timed out": "全局事务超时",
  " (business key {Key})": "（业务键 {Key}）",

  // The overview's warnings.
  "global transactions that were rolled back in the last {age} because they took too long: {n}. The last one was ":
    "最近 {age}内有 {n} 个全局事务因耗时过长而回滚。最后一个是 ",
  "one without a name": "未命名事务",
  " of {application}, before its first branch ": "，由 {application} 开启，当时还没有分支 ",
  " of {application}, after its branch for ": "，由 {application} 开启，最后一个分支的资源是 ",
  "unless the coordinator or its store has just had an outage, ": "如果协调器或其存储刚才没有中断过，",
  "look for a service that has died or hangs: `qiao tx list --older-than 3s` lists others that hang now, `qiao tx show` how far each has come, ":
    "请查找已退出或卡住的服务：`qiao tx list --older-than 3s` 列出当前卡住的其他事务，`qiao tx show` 显示各自的进度，",
  "and `qiao doctor --dsn '…'` who has a lock in a service's database":
    "`qiao doctor --dsn '…'` 显示谁持有服务数据库中的锁",
  "transactions whose records in the store were edited and are invalid: {n}. They wait, and keep their locks":
    "有 {n} 个事务在存储中的记录被改动且无效。它们在等待，并继续持有锁",
  "correct the records, which the log of this server names": "请修正这些记录，本服务器的日志中列出了它们",
  "the certificate has expired: clients and other nodes refuse this server; renew it": "证书已过期：客户端和其他节点会拒绝本服务器；请续期",
  "the certificate expires soon: renew it; a restart is not necessary": "证书即将过期：请续期，无需重启",
  "replace the file {File} and its key": "请替换文件 {File} 及其私钥",
  "{free} MiB are free at {Path}: new transactions and branches are refused below {reserve} MiB":
    "{Path} 剩余 {free} MiB，已低于 {reserve} MiB：新的事务和分支会被拒绝",
  "{free} MiB are free at {Path}: below {reserve} MiB new transactions and branches will be refused":
    "{Path} 剩余 {free} MiB：低于 {reserve} MiB 时将拒绝新的事务和分支",
  "make the disk larger, or delete or move other files on it: those in the data directory hold the open transactions":
    "请扩容磁盘，或删除、移走其上的其他文件：数据目录中的文件保存着未结束的事务",
  "{n} % of its memory limit is in use: new transactions and branches are refused, ": "内存已用到上限的 {n}%：新的事务和分支会被拒绝，",
  "first those of the application that holds most": "占用最多的应用最先被拒绝",
  "let open transactions end (`qiao tx list`), or give the server more memory":
    "请让未结束的事务结束（`qiao tx list`），或给服务器更多内存",
  "new transactions were refused: {n} since {time}, the last {age} ago, of ":
    "自 {time} 起有 {n} 个新事务被拒绝，最近一次在 {age}之前，来自 ",
  "remove that cause, if it lasts; this warning ends half a minute after the last refusal":
    "如果持续出现，请排除该原因；最后一次拒绝的半分钟后此警告消失",
  "begins and branches over HTTP are refused: ": "通过 HTTP 开启事务和注册分支的请求被拒绝：",
  "node {node} does not serve transactions over HTTP": "节点 {node} 不提供 HTTP 事务",
  "node {node} has not yet confirmed that it serves transactions over HTTP": "节点 {node} 尚未确认它提供 HTTP 事务",
  "start every node, each with http.allow": "请启动所有节点，且都设置 http.allow",
  "it refuses {Application} at {address}, whose transactions wait: ":
    "它拒绝了位于 {address} 的 {Application}，该应用的事务正在等待：",
  "give it the credentials that the server's credentials-file lists for it, or correct that file; it then reconnects by itself":
    "请为它配置服务器的 credentials-file 中列出的凭证，或修正该文件；之后它会自动重连",
  "the program's release of Qiao is too old for this coordinator": "该程序使用的 Qiao 版本对本协调器来说太旧",
  ": upgrade its module github.com/qiao-tx/qiao (docs/upgrading.md)": "：请升级它的 github.com/qiao-tx/qiao 模块（docs/upgrading.md）",
  "build it with this server's release of Qiao, and deploy it again": "请用本服务器的 Qiao 版本重新构建并部署它",
  "the history of finished transactions cannot be written: ": "无法写入已结束事务的历史：",
  "remove the cause, or set history.enabled to false; transactions are not affected":
    "请排除原因，或关闭 history.enabled；事务不受影响",
  ") and {second} ({Application}) look like ":
    ") 与 {second} ({Application}) 看起来是",
  ") and {second} ({Application}) are ":
    ") 与 {second} ({Application}) 是",
  "one database under two names: ": "同一个数据库的两个名称：",
  "under AT these services may not see each other's row locks, and may overwrite each other's changes":
    "在 AT 模式下，这些服务可能看不到彼此的行锁，并可能覆盖彼此的修改",
  "their row locks conflict only once the coordinator has seen both, and neither service can roll back for the other":
    "协调器见过这两个名称之后，它们的行锁才会互斥，而且两个服务都不能替对方回滚",
  "have all services name it alike: by the same address, or in Go by datasource.Config.ResourceID. Let the open transactions of a service end before you change its name":
    "请让所有服务使用相同的名称：使用相同的地址，或在 Go 中设置 datasource.Config.ResourceID。修改名称之前，请先让该服务未结束的事务结束",
  " seems to be the name of two databases, one used by {First} and one by {Second}: ":
    " 似乎是两个数据库的名称，一个由 {First} 使用，另一个由 {Second} 使用：",
  "their rows with equal keys lock each other, and phase two may reach the wrong database":
    "两者中键相同的行会相互锁定，而且二阶段可能到达错误的数据库",
  "give each database a name of its own, in Go by datasource.Config.ResourceID and in Java by the address in its JDBC URL, after its open transactions have ended. ":
    "请在未结束的事务结束之后，为每个数据库指定各自的名称：Go 用 datasource.Config.ResourceID，Java 用 JDBC URL 中的地址。",
  "If it is one database, a proxy sends these services' queries to different servers":
    "如果它们其实是同一个数据库，则是代理把这些服务的查询发到了不同的服务器",
  "the settings have changed, and this server could not start with them: ": "配置已更改，本服务器无法用新配置启动：",
  "correct them before it has to start again; until then it goes on with those in force":
    "请在下次启动之前修正；在此之前它继续使用当前生效的配置",
  "changed settings wait for the next start of this server: ": "以下已更改的配置要到本服务器下次启动时才生效：",
  "restart it, or take the change back": "请重启它，或撤销更改",
  "Seata's server or an older node shares the store, so each query in a global transaction locks its rows, and repeatable reads are refused":
    "Seata 服务器或旧版节点也在使用该存储，所以全局事务中的每个查询都会锁住它读到的行，可重复读也会被拒绝",
  "upgrade the older nodes, and stop Seata's server once no client needs it":
    "请升级旧版节点，并在没有客户端需要 Seata 服务器之后停止它",

  // Why a node is not ready.
  "this node knows of no active node": "本节点不知道哪个是活动节点",
  "no write has been confirmed by Redis and its replicas yet": "Redis 及其副本尚未确认任何写入",
  "a test write to Redis failed: ": "对 Redis 的试写失败：",
  "the server is stopping": "服务器正在停止",
  "this node is recovering (cluster.recover), and waits for the other nodes":
    "本节点正在恢复（cluster.recover），正在等待其他节点",
  "this node is no member of the cluster; its log has the command that adds it": "本节点不是集群成员；它的日志中有添加它的命令",
  "this node knows of no leader of the cluster": "本节点不知道集群的领导者",
  "this node has not caught up with the leader yet, or has no vote yet": "本节点尚未追上领导者，或还没有投票权",
};
