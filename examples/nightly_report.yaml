kind: Workflow
name: nightly-report
version: "1"
description: Adds up the sales and mails the sum, each night at 2:30 by the clocks of Berlin.

schedule:
  cron: "30 2 * * *"
  timezone: Europe/Berlin
  input: {to: sales@example.com}

start:
  run: "@actions/add_up_sales"
  transitions: {success: mail, failure: flo.Failed}

steps:
  mail:
    run: "@actions/send_report"
    input_mapping: {to: $.input.to, total: $.steps.start.output}
    retry: {max_attempts: 5, initial_delay_ms: 1m}
    transitions: {success: flo.Completed, failure: flo.Failed}

output: $.steps.mail.output
