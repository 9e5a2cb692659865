// 服务器用英文说明每个操作的后果，这里是逐句对应的中文。

/** @type {Record<string, string>} */
export const consequences = {
  "The services are told again, now, to commit the branches that are left.":
    "立即再次通知各服务提交剩余的分支。",
  "The services are told again, now, to roll back the branches that are left.":
    "立即再次通知各服务回滚剩余的分支。",
  "They fail again unless you remove the cause first.":
    "请先排除原因，否则会再次失败。",
  "They fail again unless you remove the cause first: if others have changed rows, set those rows back to the values that the transaction wrote.":
    "请先排除原因，否则会再次失败：将被其他程序修改过的行恢复为该事务写入的值。",
  "When the transaction has ended, make the others' change again, if it counts.":
    "事务结束后，如果其他程序的修改仍然有效，请重新执行该修改。",
  "A script of qiao tx sql does both: if you use one, change nothing by hand.":
    "qiao tx sql 的脚本（修复 SQL）会完成这两步：使用脚本时请勿再手工修改。",
  "The services are told again to commit the branches that are left, now and until they have.":
    "立即恢复通知各服务提交剩余的分支，并持续重试直至完成。",
  "The services are told again to roll back the branches that are left, now and until they have.":
    "立即恢复通知各服务回滚剩余的分支，并持续重试直至完成。",
  "The services are not told to commit the branches that are left until the retries are resumed.":
    "在恢复重试之前，不再通知各服务提交剩余的分支。",
  "Rows that are locked stay locked.":
    "已锁定的行保持锁定。",
  "The services are not told to roll back the branches that are left until the retries are resumed.":
    "在恢复重试之前，不再通知各服务回滚剩余的分支。",
  "All changes of the transaction are undone, and its rows are free afterwards.":
    "撤销该事务的全部修改，随后释放其锁定的行。",
  "It cannot be committed any more.":
    "此后该事务无法再提交。",
  "The application undoes the steps of the saga, the last first, instead of going on.":
    "应用不再继续执行该 Saga，而是从最后一步开始逐步补偿。",
  "Remove the cause of their error first.":
    "请先排除服务报错的原因。",
  "Do nothing by hand while the retries go on, or the work may be done twice.":
    "重试进行期间请勿手工处理，否则同一工作可能执行两次。",
  "If the cause cannot be removed, stop the retries, and look again.":
    "如果无法排除原因，请先停止重试，然后再次查看。",
  "A call may still be in flight, and may yet succeed.":
    "可能仍有调用正在执行，并且仍可能成功。",
  "Do nothing by hand, and look again in a moment.":
    "请勿手工处理，稍后再次查看。",
  "The service cannot confirm that no call is in flight, so do nothing by hand.":
    "服务无法确认没有正在执行的调用，因此请勿手工处理。",
  "A call that has failed may still have taken effect: check that first, and use its idempotency key.":
    "失败的调用也可能已经生效：请先核实，并使用它的幂等键。",
  "The branch is committed, and only its undo record is left.":
    "该分支已提交，只剩下 undo 记录。",
  "It ends without deleting that.":
    "分支将结束，但不删除该记录。",
  "The step is a nested saga: this applies to the call that fails in it, and to all its calls that would follow.":
    "该步骤是嵌套的 Saga：需要处理其中失败的调用，以及它随后的全部调用。",
  "Start the saga's application, and look again: only its log shows what is left to do.":
    "请启动该 Saga 的应用后再次查看：只有它的日志能说明还有哪些工作。",
  "If somebody has already done the work by hand, do not retry, resume or roll back: resolve the branch once that is offered.":
    "如果已有人手工处理过，请勿重试、恢复重试或回滚：等该操作可用时，将分支标记为已人工修复。",
  "Otherwise remove the cause, and let the retries go on.":
    "否则请排除原因，并让重试继续。",
  "The saga has no step that can be resolved by hand.":
    "该 Saga 没有可以人工修复的步骤。",
  "Undo the step by hand, then resolve it.":
    "请先手工补偿该步骤，再将其标记为已人工修复。",
  "The saga undoes the steps before it.":
    "Saga 继续补偿它之前的步骤。",
  "Do the step by hand, then resolve it.":
    "请先手工完成该步骤，再将其标记为已人工修复。",
  "The saga goes on after it.":
    "Saga 从其后继续执行。",
  "The branch counts as done, and its service gets no further request for it.":
    "该分支视为已完成，其服务不再收到该分支的请求。",
  "If the cause cannot be removed, stop all processes that serve the branch, and look again.":
    "如果无法排除原因，请停止所有提供该分支的进程，然后再次查看。",
  "Do the call's work by hand, then resolve the branch.":
    "请先手工完成该调用的工作，再将分支标记为已人工修复。",
  "Run the statement in the service's database.":
    "请在服务的数据库中执行该语句。",
  "Only if it changes a row, do the call's work by hand.":
    "仅当它修改了一行时，才手工完成该调用的工作。",
  "Otherwise the branch has ended, or was never tried: compare the service's data with the decision.":
    "否则该分支已经结束，或从未执行 try：请核对服务的数据是否与决议一致。",
  "If the cause cannot be removed, do the following first.":
    "如果无法排除原因，请先执行以下操作。",
  "First check in the service's data that the branch's try or call took effect: if it did not, do no work by hand.":
    "请先在服务的数据中确认该分支的 try 或调用已经生效：如果没有生效，请勿手工处理。",
  "If the service has a fence table, run the statement in its database.":
    "如果服务有 fence 表，请在它的数据库中执行该语句。",
  "Without a fence table, do the following instead.":
    "如果没有 fence 表，请改为执行以下操作。",
  "First check that the step took effect: if it did not, only resolve it.":
    "请先确认该步骤已经生效：如果没有生效，只需将其标记为已人工修复。",
  "Then resolve the branch.":
    "然后将分支标记为已人工修复。",
  "Make sure that the service's processes have ended, and are not just cut off.":
    "请确认服务的进程已经退出，而不只是断开了连接。",
  "The last request was not answered, and may have succeeded: let the retries go on to find out.":
    "上一次请求没有得到响应，可能已经成功：继续重试即可确认。",
  "Only if you have already done its work by hand.":
    "仅适用于已经手工完成其工作的情况。",
  "XA RECOVER or pg_prepared_xacts lists it.":
    "XA RECOVER 或 pg_prepared_xacts 会列出该分支。",
  "The service checks that it is gone.":
    "服务会确认它已不存在。",
  "This accepts the rows that are already as they were before, and rolls back the rest of the branch.":
    "接受那些已经是原值的行，并回滚该分支的其余部分。",
  "If another writer's change has made them so by chance, that change is lost.":
    "如果它们只是因其他写入方的修改而碰巧回到原值，那次修改将会丢失。",
  "This keeps all rows of the branch as they are now, which may be half of a transaction.":
    "该分支的所有行保持现状，这可能只是事务的一半。",
  "Its locks are released.":
    "它的锁随之释放。",
  "Commit the prepared branch in its database, then resolve it.":
    "请先在数据库中提交已 prepare 的分支，再将其标记为已人工修复。",
  "Roll back the prepared branch in its database, then resolve it.":
    "请先在数据库中回滚已 prepare 的分支，再将其标记为已人工修复。",
  "Once you have done the work by hand, only resolve the branch: any other action may do it again.":
    "手工处理之后，只能将分支标记为已人工修复：其他操作都可能使该工作再执行一次。",
};
