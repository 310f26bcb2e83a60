# Sidekiq as `initializer.rb` in the working directory configures it: "add" or "work".
# `celery_recipe_program.py` does the same.

require "sidekiq"
require "sidekiq/cli" if ARGV[0] == "work"
require "sidekiq/fetch"
require "./initializer"

Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)

def record(what, job)
  File.write(what, format("%7d\n", job), mode: "a")
end

class NumberedJob
  include Sidekiq::Worker

  def perform(job)
    sleep 0.005 while job >= File.size("released")
    sleep 0.005
    record("done", job)
  end
end

# Notes each job as soon as Sidekiq has read it.
module RecordReplies
  def retrieve_work
    super.tap { |work| record("received", JSON.parse(work.job)["args"][0]) if work }
  end
end

if ARGV[0] == "work"
  Sidekiq::BasicFetch.prepend(RecordReplies)
  Sidekiq.logger.level = Logger::WARN
  command = Sidekiq::CLI.instance
  command.parse(["--require", "./initializer.rb", "--concurrency", "5"])
  command.run
else
  (0..).each do |job|
    sleep 0.1 while job >= File.size("allowed")
    NumberedJob.perform_async(job)
    record("accepted", job)
  rescue StandardError => error
    warn error.inspect
    sleep 0.1
    retry
  end
end
