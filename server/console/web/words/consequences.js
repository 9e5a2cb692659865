// 服务器用英文说明每个操作的后果，这里是对应的中文。

/** @type {Record<string, string>} */
export const consequences = {
  "The services are told again, now, to commit the branches that are left.":
    "立即再次通知各服务提交剩余的分支。",
  "The services are told again, now, to roll back the branches that are left.":
    "立即再次通知各服务回滚剩余的分支。",
  "The services are told again, now, to commit the branches that are left. They fail again unless you remove the cause first.":
    "立即再次通知各服务提交剩余的分支。请先排除原因，否则会再次失败。",
  "The services are told again, now, to commit the branches that are left. Remove the cause of their error first. If nobody can: stop all processes that serve the branch, correct its data by hand, and resolve it before they start again.":
    "立即再次通知各服务提交剩余的分支。请先排除服务报错的原因。如果无法排除：停止所有提供该分支的进程，手工修复数据，并在这些进程重新启动之前将该分支标记为已人工修复。",
  "The services are told again, now, to roll back the branches that are left. They fail again unless you remove the cause first.":
    "立即再次通知各服务回滚剩余的分支。请先排除原因，否则会再次失败。",
  "The services are told again, now, to roll back the branches that are left. Remove the cause of their error first. If nobody can: stop all processes that serve the branch, correct its data by hand, and resolve it before they start again.":
    "立即再次通知各服务回滚剩余的分支。请先排除服务报错的原因。如果无法排除：停止所有提供该分支的进程，手工修复数据，并在这些进程重新启动之前将该分支标记为已人工修复。",
  "The services are told again, now, to roll back the branches that are left. They fail again unless you remove the cause first: put rows that others have changed back to the values that the reason calls after. When the transaction has ended, make the others' change again, if it counts.":
    "立即再次通知各服务回滚剩余的分支。请先排除原因，否则会再次失败：将被其他程序修改过的行恢复为原因中 after 所示的值。事务结束后，如果其他程序的修改仍然有效，请重新执行该修改。",
  "The services are told again to commit the branches that are left, now and until they have.":
    "立即恢复通知各服务提交剩余的分支，并持续重试直至完成。",
  "The services are told again to roll back the branches that are left, now and until they have.":
    "立即恢复通知各服务回滚剩余的分支，并持续重试直至完成。",
  "The services are not told to commit the branches that are left until the retries are resumed. Rows that are locked stay locked.":
    "在恢复重试之前，不再通知各服务提交剩余的分支。已锁定的行保持锁定。",
  "The services are not told to roll back the branches that are left until the retries are resumed. Rows that are locked stay locked.":
    "在恢复重试之前，不再通知各服务回滚剩余的分支。已锁定的行保持锁定。",
  "All changes of the transaction are undone, and its rows are free afterwards. It cannot be committed any more.":
    "撤销该事务的全部修改，随后释放其锁定的行。此后该事务无法再提交。",
  "The service looks at the rows of the branch again. If they are right, or the branch's undo record is deleted, the branch ends and its locks are released.":
    "服务会重新检查该分支涉及的行。如果数据正确，或者该分支的 undo 记录已删除，则该分支结束并释放锁。",
  "The service looks for the branch in its database again. If it is not there any more, it ends.":
    "服务会重新在数据库中查找该分支。如果已不存在，则该分支结束。",
  "The branch counts as done, and its service gets no order for it any more. Correct its data first.":
    "该分支视为已完成，其服务不再收到该分支的指令。请先修复数据，再执行此操作。",
  "The application undoes the steps of the saga, the last first, instead of going on.":
    "应用不再继续执行该 Saga，而是从最后一步开始逐步补偿。",
  "The step counts as done, and the saga goes on after it. Do its work by hand first. A saga in code cannot go on without the result of a step.":
    "该步骤视为已完成，Saga 从其后继续执行。请先手工完成该步骤的工作，再执行此操作。用代码编写的 Saga 缺少某一步的结果时无法继续。",
  "The step counts as undone, and the saga undoes those before it. Undo it by hand first.":
    "该步骤视为已补偿，Saga 继续补偿它之前的步骤。请先手工补偿该步骤，再执行此操作。",
};
