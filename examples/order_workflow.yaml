kind: Workflow
name: order
version: "1"
description: Charges an order, and ships it if somebody approves within three days. Else it refunds.

start:
  run: "@actions/charge"
  retry: {max_attempts: 5}
  transitions: {success: approval, failure: flo.Failed}

steps:
  approval:
    wait_for_signal: {type: approval, timeout_ms: 3d, on_timeout: refund}
    transitions: {success: check}
  # A definition has no conditions, so an action turns the signal's data into an outcome.
  check:
    run: "@actions/check_approval"
    input_mapping: $.steps.approval.output.approved
    transitions: {success: label, failure: refund}
  label:
    run: "@actions/print_label"
    input_mapping: $.input.id
    transitions: {success: flo.Completed, failure: refund}
  refund:
    run: "@actions/refund"
    input_mapping: $.steps.start.output
    transitions: {success: Refunded, failure: flo.Failed}

terminals:
  Refunded: {status: cancelled, output: $.steps.refund.output}

output: $.steps.label.output
