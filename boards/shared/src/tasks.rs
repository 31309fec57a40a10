//! The tasks of a board without a HAL. Tasks cannot be generic, so a macro makes them.

/// `tasks! { agent: LICTOR, network: Ethernet, serial: Uart0, flash: HostFile, controls: CONTROLS }` defines the board's tasks, given the
/// static for its agent and the types of its devices, and its
/// [`Controls`](crate::control::Controls). It also defines `spawn_tasks(spawner, card, start)`, which starts
/// them. A function at the end, as in `own: door::start`, is called with the spawner and the agent once the agent runs.
#[macro_export]
macro_rules! tasks {
    (agent: $place:path, network: $card:ty, serial: $uart:ty, flash: $flash:ty, controls: $controls:path $(, own: $own:path)?) => {
        /// Starts the tasks. If this were inlined, its temporary values would stay on the stack forever.
        #[inline(never)]
        fn spawn_tasks(spawner: embassy_executor::Spawner, card: $card, start: $crate::thermometer::Start<$flash>) {
            let (stack, runner) = $crate::thermometer::network(card, start.settings, &start.board);
            spawner.spawn(network(runner).expect("started once"));
            spawner.spawn(lictor(spawner, stack, start).expect("started once"));
            spawner.spawn(listen().expect("started once"));
        }

        #[embassy_executor::task]
        async fn network(mut runner: $crate::thermometer::Network<$card>) -> ! {
            runner.run().await
        }

        #[embassy_executor::task]
        async fn lictor(
            spawner: embassy_executor::Spawner,
            stack: $crate::thermometer::Stack,
            start: $crate::thermometer::Start<$flash>,
        ) {
            let started = |lictor| {
                $crate::control::start(spawner, lictor, &$controls);
                $($own(spawner, lictor);)?
            };
            $crate::thermometer::run(spawner, stack, $place.take(), start, started).await
        }

        #[embassy_executor::task]
        async fn listen() -> ! {
            $crate::serial::listen($crate::port::Port::<$uart>::new()).await
        }
    };
}
