# `make generate` writes this file. Each cluster is a job whose name begins with "flo".
groups:
  - name: flo
    rules:
      - alert: FloOtherCluster
        expr: max by (job, code) (flo_findings{code="other_cluster"}) > 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: nodes have the data of different clusters, and refuse each other"
          description: "Run `flo doctor`. To do: check the volumes, and restart each node on its data directory of the cluster that is to stay; a minority may start empty. Do so before you follow other advice. Keep all other directories, and import their writes: docs/reference/recovery.md."
      - alert: FloNodeUnreachable
        expr: max by (job, code) (flo_findings{code="node_unreachable"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node is not connected to any reachable node"
          description: "Run `flo doctor`. To do: start the node; its log shows why it stopped."
      - alert: FloNotConnected
        expr: max by (job, code) (flo_findings{code="not_connected"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: two running nodes are not connected to each other"
          description: "Run `flo doctor`. To do: compare the nodes' addresses and cluster secrets."
      - alert: FloNoLeader
        expr: min by (job, code) (flo_findings{code="no_leader"}) > 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: a partition has no leader"
          description: "Run `flo doctor`. To do: start the missing nodes; if they are lost permanently, create a new cluster with `flo restore`, from a backup or from the remaining data directories."
      - alert: FloNoControlLeader
        expr: max by (job, code) (flo_findings{code="no_control_leader"}) > 0
        for: 5m
        labels:
          severity: critical
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: the control partition has no leader"
          description: "Run `flo doctor`. To do: start the missing nodes; until then members and API keys cannot be changed."
      - alert: FloReplicaStopped
        expr: max by (job, code) (flo_findings{code="replica_stopped"}) > 0
        for: 5m
        labels:
          severity: critical
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica stopped because of damage, or at an entry that it cannot apply"
          description: "Run `flo doctor`. To do: `flo doctor` shows the cause and the repair steps."
      - alert: FloDataDamaged
        expr: max by (job, code) (flo_findings{code="data_damaged"}) > 0
        for: 5m
        labels:
          severity: critical
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a partition has damaged rows and no intact copy, and serves only its undamaged rows"
          description: "Run `flo doctor`. To do: restore a backup, or stop the nodes and save all readable data with `flo restore DIR... --salvage --data-dir NEW`."
      - alert: FloDiskFull
        expr: max by (job, code) (flo_findings{code="disk_full"}) > 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: a disk has only its reserved space left, or no space for the state or the log"
          description: "Run `flo doctor`. To do: consume or delete data, or free space; the node then resumes automatically."
      - alert: FloMapFull
        expr: max by (job, code) (flo_findings{code="map_full"}) > 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: a partition's state has outgrown its memory map"
          description: "Run `flo doctor`. To do: restart the node, if possible with a higher limit on its address space."
      - alert: FloReplicasDiffer
        expr: max by (job, code) (flo_findings{code="replicas_differ"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica comparison found replicas that differ or are damaged, and could not repair them"
          description: "Run `flo doctor`. To do: start all nodes with the same release, and run `flo cluster verify`."
      - alert: FloNotAccepted
        expr: max by (job, code) (flo_findings{code="not_accepted"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's data directory is not recognized by the other nodes"
          description: "Run `flo doctor`. To do: start the node with its previous data directory, or with an empty one."
      - alert: FloNodeDuplicated
        expr: max by (job, code) (flo_findings{code="node_duplicated"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: two nodes are running on copies of the same data directory"
          description: "Run `flo doctor`. To do: stop the node that runs on the copied directory; a new node needs an empty data directory."
      - alert: FloNoSpareVoter
        expr: max by (job, code) (flo_findings{code="no_spare_voter"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: another failure would stop a partition"
          description: "Run `flo doctor`. To do: start the missing node, or add a node and run `flo cluster remove`; stop no other node until then."
      - alert: FloReplicaLearning
        expr: max by (job, code) (flo_findings{code="replica_learning"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica is being rebuilt from other nodes after its disk was lost"
          description: "Run `flo doctor`. To do: keep the other nodes running until the repaired node has caught up."
      - alert: FloUpgradeAwaited
        expr: max by (job, code) (flo_findings{code="upgrade_awaited"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a new replica cannot vote until a held or incomplete upgrade is finished"
          description: "Run `flo doctor`. To do: start the newest release on all nodes, and run `flo cluster upgrade --now`."
      - alert: FloReplicaBehind
        expr: max by (job, code) (flo_findings{code="replica_behind"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica lacks over 10000 entries, or has not caught up for a minute"
          description: "Run `flo doctor`. To do: if the replica does not catch up, check its node's disk and network."
      - alert: FloCopyStalled
        expr: max by (job, code) (flo_findings{code="copy_stalled"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica transfer has made no progress for a minute, or its target node is unreachable"
          description: "Run `flo doctor`. To do: start the node; free space for the replica on it, and check the network between the nodes."
      - alert: FloCopyRestarting
        expr: max by (job, code) (flo_findings{code="copy_restarting"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a replica has started three snapshot transfers without catching up"
          description: "Run `flo doctor`. To do: the logs of both nodes say why; if the replica is too slow, reduce the write rate, or raise log_bytes_max."
      - alert: FloZoneShared
        expr: max by (job, code) (flo_findings{code="zone_shared"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: two replicas are in one zone, while another zone has none"
          description: "Run `flo doctor`. To do: run `flo cluster rebalance`."
      - alert: FloZoneNeeded
        expr: max by (job, code) (flo_findings{code="zone_needed"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: the loss of one zone would cost a partition its majority"
          description: "Run `flo doctor`. To do: use three zones with the same number of nodes, and three or five replicas."
      - alert: FloMachineNeeded
        expr: max by (job, code) (flo_findings{code="machine_needed"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: the loss of one machine would cost a partition its majority"
          description: "Run `flo doctor`. To do: use three machines or more, and three or five replicas."
      - alert: FloJoinMissing
        expr: max by (job, code) (flo_findings{code="join_missing"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's settings would bootstrap a second cluster after the loss of its disk"
          description: "Run `flo doctor`. To do: restart the node with the peer addresses of other nodes in `--join`."
      - alert: FloWritesSetAside
        expr: max by (job, code) (flo_findings{code="writes_set_aside"}) > 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: a node's `diverged-N` folder may hold acknowledged writes that the cluster lacks"
          description: "Run `flo doctor`. To do: import the writes with the commands that `flo doctor` names, then move the folder away."
      - alert: FloRolledBack
        expr: max by (job, code) (flo_findings{code="rolled_back"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: the cluster has continued from older copies of its data, so writes may be lost"
          description: "Run `flo doctor`. To do: check the latest writes, revoked API keys and whether keys are required, then delete `rolled-back.txt`."
      - alert: FloPartitionOverloaded
        expr: max by (job, code) (flo_findings{code="partition_overloaded"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a partition is overloaded and keeps refusing requests"
          description: "Run `flo doctor`. To do: reduce the clients' concurrency, or spread the load over more keys, queues or streams."
      - alert: FloEngineFailing
        expr: max by (job, code) (flo_findings{code="engine_failing"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's engine process has failed three times in a row, each time within a minute"
          description: "Run `flo doctor`. To do: the node's log says why; if a run crashes the engine, cancel it with `flo run cancel`."
      - alert: FloDiskFilling
        expr: max by (job, code) (flo_findings{code="disk_filling"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a disk will be full within 24 hours at the current rate"
          description: "Run `flo doctor`. To do: free space, or enlarge the disk."
      - alert: FloSlowSyncs
        expr: max by (job, code) (flo_findings{code="slow_syncs"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: over 1 % of a node's syncs have taken more than 100 ms for three minutes"
          description: "Run `flo doctor`. To do: stop other processes that write to the disk, or use a faster disk."
      - alert: FloNoBootId
        expr: max by (job, code) (flo_findings{code="no_boot_id"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node rebuilt its state after a crash, because the kernel's boot id cannot be read"
          description: "Run `flo doctor`. To do: let the node read /proc/sys/kernel/random/boot_id, and restart it."
      - alert: FloClocksDiffer
        expr: max by (job, code) (flo_findings{code="clocks_differ"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a clock is off by more than a second"
          description: "Run `flo doctor`. To do: run a time service such as chrony on all nodes."
      - alert: FloTimeAhead
        expr: max by (job, code) (flo_findings{code="time_ahead"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a wrong clock has set a partition's time ahead"
          description: "Run `flo doctor`. To do: run a time service on all nodes; the time then corrects itself."
      - alert: FloReleasesDiffer
        expr: max by (job, code) (flo_findings{code="releases_differ"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: nodes run different releases for over a day"
          description: "Run `flo doctor`. To do: start the newest release on all nodes, one after the other."
      - alert: FloBackupLate
        expr: min by (job, code) (flo_findings{code="backup_late"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: an expected backup is more than an hour late"
          description: "Run `flo doctor`. To do: start `flo backup follow` again, or run the scheduled `flo backup create`; if no more backups are wanted, run `flo backup forget`."
      - alert: FloOpenToNetwork
        expr: max by (job, code) (flo_findings{code="open_to_network"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node accepts clients from other machines without an API key"
          description: "Run `flo doctor`. To do: create an API key with `flo key create`, and narrow trusted_networks; if the network is private, start with `flo node --open`."
      - alert: FloKeysInClear
        expr: max by (job, code) (flo_findings{code="keys_in_clear"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node requires API keys, but has no TLS"
          description: "Run `flo doctor`. To do: configure a certificate and its key in [tls], and connect clients over TLS."
      - alert: FloKeysBehind
        expr: max by (job, code) (flo_findings{code="keys_behind"}) > 0
        for: 5m
        labels:
          severity: critical
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node does not have the current API keys"
          description: "Run `flo doctor`. To do: start a majority of all nodes; check the node's disk and its log."
      - alert: FloCertificateEnded
        expr: max by (job, code) (flo_findings{code="certificate_ended"}) > 0
        for: 5m
        labels:
          severity: critical
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's certificate has expired"
          description: "Run `flo doctor`. To do: replace the TLS certificate files; no restart is needed."
      - alert: FloCertificateEnding
        expr: max by (job, code) (flo_findings{code="certificate_ending"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's certificate expires within 14 days"
          description: "Run `flo doctor`. To do: replace the TLS certificate files; no restart is needed."
      - alert: FloCertificateUnusable
        expr: max by (job, code) (flo_findings{code="certificate_unusable"}) > 0
        for: 5m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node cannot reload its changed TLS certificate files"
          description: "Run `flo doctor`. To do: correct the file that the finding names, before the node is restarted."
      - alert: FloClusterFrozen
        expr: max by (job, code) (flo_findings{code="cluster_frozen"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: partitions refuse writes after `flo cluster freeze`"
          description: "Run `flo doctor`. To do: run `flo cluster unfreeze`, unless a restored cluster replaces this one."
      - alert: FloLargestData
        expr: max by (job, code) (flo_findings{code="largest_data"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a disk is filling or full; the finding lists the three largest namespaces, queues and streams"
          description: "Run `flo doctor`. To do: consume, trim or delete the data that `flo doctor` lists; `flo namespace usage` shows sizes."
      - alert: FloCompensationFailed
        expr: max by (job, code) (flo_findings{code="compensation_failed"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a compensation has failed permanently"
          description: "Run `flo doctor`. To do: `flo run show RUN -n NAMESPACE` shows the steps; fix the cause, or undo the effect yourself and record that with `flo run patch RUN STEP null -n NAMESPACE`; then continue with `flo run rollback RUN -n NAMESPACE`."
      - alert: FloRollbackUnfinished
        expr: max by (job, code) (flo_findings{code="rollback_unfinished"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a rollback was stopped, or was not continued after a patch"
          description: "Run `flo doctor`. To do: `flo run show RUN -n NAMESPACE` shows what was not undone; continue with `flo run rollback RUN -n NAMESPACE`."
      - alert: FloRollbackBlocked
        expr: max by (job, code) (flo_findings{code="rollback_blocked"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a saga is blocked after its deadline, a cancel or a failure, and so cannot end"
          description: "Run `flo doctor`. To do: `flo run show RUN -n NAMESPACE` shows the reason; deploy code that can replay the run, or end it without its compensations with `flo run cancel RUN --force -n NAMESPACE`."
      - alert: FloAttemptsFailing
        expr: max by (job, code) (flo_findings{code="attempts_failing"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a job or step has failed three times or was refused, and is still retried 30 s later"
          description: "Run `flo doctor`. To do: `flo run show RUN -n NAMESPACE` shows the traceback; fix the cause, and the run continues with its next attempt."
      - alert: FloRunsBehindLimit
        expr: max by (job, code) (flo_findings{code="runs_behind_limit"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a run has waited for its function's concurrency limit or throttle for 30 s"
          description: "Run `flo doctor`. To do: `flo run ls FUNCTION --state running --state waiting --state delayed -n NAMESPACE` lists the runs; cancel any that hang, or deploy the function with a higher limit."
      - alert: FloScheduleSkipping
        expr: max by (job, code) (flo_findings{code="schedule_skipping"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a schedule has skipped its times for 30 s, because an earlier run has not ended"
          description: "Run `flo doctor`. To do: `flo run ls FUNCTION -n NAMESPACE` lists the runs; if one hangs, end it with `flo run cancel RUN -n NAMESPACE`, and give the function a timeout or deadline."
      - alert: FloNamespaceFull
        expr: max by (job, code) (flo_findings{code="namespace_full"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a namespace has reached its limit"
          description: "Run `flo doctor`. To do: `flo namespace usage NAMESPACE` shows its contents; consume or delete data, or raise the limit with `flo namespace limit NAMESPACE --max-bytes N`."
      - alert: FloQueueFull
        expr: max by (job, code) (flo_findings{code="queue_full"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a queue has reached its limit"
          description: "Run `flo doctor`. To do: enqueues are refused; start more consumers, or raise the limit with `flo queue limit QUEUE --max-messages N --max-bytes N -n NAMESPACE`; if handlers enqueue into their own queue or in a cycle, more consumers do not help: set one queue's limits to 0."
      - alert: FloRunsStalled
        expr: max by (job, code) (flo_findings{code="runs_stalled"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: for 15 minutes, a run without a timeout has finished no step, or no worker was free"
          description: "Run `flo doctor`. To do: `flo run ls --state running -n NAMESPACE` shows what the workers execute; cancel any runs that hang, give long functions a timeout, or start more workers."
      - alert: FloQueueStalled
        expr: max by (job, code) (flo_findings{code="queue_stalled"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: for 15 minutes, a consumer has held a message, or none of a queue's messages was finished"
          description: "Run `flo doctor`. To do: start a consumer, or restart one that hangs; if nobody needs the messages, delete them with `flo queue purge QUEUE -n NAMESPACE`."
      - alert: FloGroupStalled
        expr: max by (job, code) (flo_findings{code="group_stalled"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: for 15 minutes, a consumer has held a record, or none of a group's records was finished"
          description: "Run `flo doctor`. To do: start a consumer, or restart one that hangs; if nobody needs the group, delete it with `flo stream group delete STREAM GROUP -n NAMESPACE`."
      - alert: FloFunctionFailing
        expr: max by (job, code) (flo_findings{code="function_failing"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a function has failed or timed-out runs, the latest within 24 hours"
          description: "Run `flo doctor`. To do: `flo run ls FUNCTION --state failed --state timed_out -n NAMESPACE` lists the runs; fix the cause, then retry them with `flo run retry --function FUNCTION -n NAMESPACE`, unless a compensation has failed."
      - alert: FloRunsUnserved
        expr: max by (job, code) (flo_findings{code="runs_unserved"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: ready runs have waited for a minute, and no live worker has their function, version and labels"
          description: "Run `flo doctor`. To do: start a worker that has the function, with the version and labels that the runs need (labels choose the worker: to mark runs for search, use tags instead); `flo worker ls -n NAMESPACE` lists the workers, and `flo run ls FUNCTION --state ready -n NAMESPACE` the runs."
      - alert: FloQueueDeadLetters
        expr: max by (job, code) (flo_findings{code="queue_dead_letters"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a queue has dead letters"
          description: "Run `flo doctor`. To do: `flo queue dlq list QUEUE -n NAMESPACE` lists them; fix the cause, then run `flo queue dlq requeue QUEUE --all -n NAMESPACE`, or delete them with `flo queue dlq purge QUEUE -n NAMESPACE`."
      - alert: FloGroupDeadLetters
        expr: max by (job, code) (flo_findings{code="group_dead_letters"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a consumer group has dead letters"
          description: "Run `flo doctor`. To do: `flo stream group dlq list STREAM GROUP -n NAMESPACE` lists them; fix the cause, then run `flo stream group dlq requeue STREAM GROUP --all -n NAMESPACE`, or discard them with `flo stream group dlq purge STREAM GROUP -n NAMESPACE`."
      - alert: FloProjectionStopped
        expr: max by (job, code) (flo_findings{code="projection_stopped"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a projection fails at an event, or has had no worker for a minute"
          description: "Run `flo doctor`. To do: `flo projection ls -n NAMESPACE` shows why the projection stopped; start a worker whose code can apply its next event, or remove it with `flo projection delete PROJECTION -n NAMESPACE`."
      - alert: FloFilterUnserved
        expr: max by (job, code) (flo_findings{code="filter_unserved"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a function's trigger has a filter, and no running node has the library for filters"
          description: "Run `flo doctor`. To do: run `pip install 'flo-cluster[cel]'` on every node that lacks it, and restart those nodes one after the other; the held events then continue."
      - alert: FloRunsBlocked
        expr: max by (job, code) (flo_findings{code="runs_blocked"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: runs are blocked until a worker has code that can replay their history, or until an operator acts on a value that cannot be stored"
          description: "Run `flo doctor`. To do: `flo run ls FUNCTION --state blocked` shows the reasons; deploy code that can replay the runs, accept changed arguments with `flo run accept --function FUNCTION --arguments`, patch or resume the runs that wait for an operator, or cancel the runs."
      - alert: FloFunctionUnserved
        expr: max by (job, code) (flo_findings{code="function_unserved"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: no worker has served a function of an app for a minute"
          description: "Run `flo doctor`. To do: start a worker that has the function; if its code is gone, `flo function delete NAME` removes it with its trigger and schedule."
      - alert: FloFunctionNameShared
        expr: max by (job, code) (flo_findings{code="function_name_shared"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: live workers of different apps have a function with the same name"
          description: "Run `flo doctor`. To do: rename one of the functions with name=, or move its app to another namespace; `flo worker ls` shows the workers."
      - alert: FloPartitionHeldUp
        expr: max by (job, code) (flo_findings{code="partition_held_up"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a Redis command, transaction or script has blocked its partition for over a second, in the last 10 minutes"
          description: "Run `flo doctor`. To do: split the command, transaction or script into smaller ones, or move the application to a Redis database in another partition."
      - alert: FloPartitionSkewed
        expr: max by (job, code) (flo_findings{code="partition_skewed"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: one key prefix or tag, Redis database, queue or stream has most of the data of a partition, which has a quarter of all data and three times the mean of the others. It needs 16 MiB. It needs 1 GiB on a single node, and as a database, queue or stream that every node has"
          description: "Run `flo doctor`. To do: rename the keys, or split the queue or stream, that `flo doctor` names."
      - alert: FloDistantNode
        expr: max by (job, code) (flo_findings{code="distant_node"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: round trips between two nodes have taken more than 100 ms for a minute"
          description: "Run `flo doctor`. To do: if that is not intended, check the network and the load of the nodes."
      - alert: FloDiskLow
        expr: max by (job, code) (flo_findings{code="disk_low"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a disk is close to its reserve, or has no space for the snapshots that its node keeps"
          description: "Run `flo doctor`. To do: consume or delete data, or enlarge the disk."
      - alert: FloNoRoomToCompact
        expr: max by (job, code) (flo_findings{code="no_room_to_compact"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node has too little free disk space to compact its state and reclaim deleted data"
          description: "Run `flo doctor`. To do: free space for two copies of the partition's data."
      - alert: FloRepairLacksSpace
        expr: max by (job, code) (flo_findings{code="repair_lacks_space"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node has too little free disk space to receive a replica"
          description: "Run `flo doctor`. To do: run the command that `flo doctor` names, if any; otherwise start all nodes, or free space."
      - alert: FloStateSetAside
        expr: max by (job, code) (flo_findings{code="state_set_aside"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node keeps a state file that was replaced because it differed from the other replicas"
          description: "Run `flo doctor`. To do: check the node's disk and memory, then delete `state/set-aside-*.mdb` in its directory."
      - alert: FloDamagedFilesKept
        expr: max by (job, code) (flo_findings{code="damaged_files_kept"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node keeps the files that it moved aside after losing log entries"
          description: "Run `flo doctor`. To do: check the node's disk, and delete its `damaged-N` folders once all replicas are intact."
      - alert: FloKeyFileComment
        expr: max by (job, code) (flo_findings{code="key_file_comment"}) > 0
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a node's key or secret file has a comment that earlier releases treated as key material"
          description: "Run `flo doctor`. To do: keep the line unchanged until all nodes are upgraded and the secrets are set again."
      - alert: FloNodeNotScraped
        expr: up{job=~"flo.*"} == 0
        for: 2m
        labels:
          severity: warning
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} cannot be scraped"
          description: "Run `flo doctor`. To do: start the node, or check the network from Prometheus to its client port."
      - alert: FloClusterNotScraped
        expr: max by (job) (up{job=~"flo.*"}) == 0
        for: 1m
        labels:
          severity: critical
          page: "true"
        annotations:
          summary: "{{ $labels.job }}: no node can be scraped"
          description: "Run `flo doctor`. To do: start the nodes, or check the network from Prometheus to their client ports."
      - alert: FloFunctionFailureRatio
        expr: sum by (job, namespace, function) (rate(flo_function_ends_total{function!="", outcome=~"failed|timed_out"}[15m])) / sum by (job, namespace, function) (rate(flo_function_ends_total{function!=""}[15m])) > 0.1
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: over 10 % of the runs of function {{ $labels.function }} in namespace {{ $labels.namespace }} fail"
          description: "Run `flo doctor`. To do: `flo run ls {{ $labels.function }} -n {{ $labels.namespace }} --state failed --state timed_out` lists them; fix the cause, then retry them with `flo run retry --function {{ $labels.function }} -n {{ $labels.namespace }}`, unless a compensation has failed."
      - alert: FloFunctionBacklog
        expr: max by (job, namespace, function) (flo_function_oldest_ready_seconds) > 600
        for: 5m
        labels:
          severity: advisory
          page: "false"
        annotations:
          summary: "{{ $labels.job }}: a run of function {{ $labels.function }} in namespace {{ $labels.namespace }} has waited over 10 minutes for a worker"
          description: "Run `flo doctor`. To do: start more workers, or raise their concurrency."
